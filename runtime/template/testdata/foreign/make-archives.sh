#!/bin/sh
# Makes the archives in this directory with the real tools. Run it as root on a disposable machine that has
# distrobuilder and a running, empty Incus or LXD:
#
#   make-archives.sh incus DIR   # Incus 6.0 and distrobuilder of Debian 13
#   make-archives.sh lxc DIR     # LXD 5.0 of Debian 12; uses the image that the first command left in DIR
set -eu
tool=$1
cd "$2"

if [ "$tool" = incus ]; then
	mkdir -p tree/usr/sbin tree/usr/lib/systemd tree/etc/ssh tree/srv/shared
	ln -s usr/sbin tree/sbin
	echo init >tree/usr/lib/systemd/systemd
	ln -s ../lib/systemd/systemd tree/usr/sbin/init
	echo ping >tree/usr/sbin/ping
	setfattr -n security.capability -v 0x0100000200200000000000000000000000000000 tree/usr/sbin/ping
	echo linked >tree/srv/a
	ln tree/srv/a tree/srv/b
	chown 33:34 tree/srv/a
	setfattr -n user.note -v kept tree/srv/a
	truncate -s 8M tree/srv/holes
	echo end >>tree/srv/holes
	# user::rwx,user:1000:rwx,group::r-x,mask::rwx,other::r-x
	acl=0x0200000001000700ffffffff02000700e803000004000500ffffffff10000700ffffffff20000500ffffffff
	setfattr -n system.posix_acl_access -v $acl tree/srv/shared
	setfattr -n system.posix_acl_default -v $acl tree/srv/shared
	echo 0123456789abcdef0123456789abcdef >tree/etc/machine-id
	echo key >tree/etc/ssh/ssh_host_ed25519_key
	cat >image.yaml <<-END
		image: {distribution: tiny, release: "1", architecture: x86_64, variant: default, serial: "20250101_0000"}
		source: {downloader: rootfs-http, url: "file:///none"}
		packages: {manager: apt}
		files: [{path: /etc/motd, generator: template, name: motd, content: "{{ instance.name }}"}]
	END
	distrobuilder pack-incus image.yaml tree . --type split
	distrobuilder pack-incus image.yaml tree . --type unified
	mv tiny-*.tar.xz unified.tar.xz
	distrobuilder pack-lxc image.yaml tree .
	rm -r tree image.yaml
fi

$tool storage create default dir
$tool profile device add default root disk path=/ pool=default
$tool profile set default limits.processes=300
$tool image import unified.tar.xz --alias tiny
$tool init tiny web -c limits.memory=256MiB -c limits.cpu=2 -c limits.cpu.allowance=50ms/100ms -c boot.autostart=true \
	-c security.nesting=true -c user.team=shop -c environment.MODE=live -c snapshots.schedule=@daily
$tool config device override web root size=3GiB
$tool config device add web eth0 nic nictype=routed ipv4.address=10.77.0.50 \
	hwaddr=00:16:3e:01:02:03 limits.egress=10Mbit
$tool config device add web data disk source=/tmp path=/data
$tool config device add web http proxy listen=tcp:0.0.0.0:8080 connect=tcp:127.0.0.1:80
$tool config device add web tun unix-char path=/dev/net/tun required=false
echo old | $tool file push - web/srv/version
$tool snapshot create web before 2>/dev/null || $tool snapshot web before
echo new | $tool file push - web/srv/version
$tool export web "$tool-export.tar.gz"
