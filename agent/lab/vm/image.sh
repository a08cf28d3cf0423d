#!/bin/sh
# Builds the disk that every lab machine boots: `sh image.sh DIR SUITE` writes DIR/vmlinuz, DIR/initrd and DIR/root.img.
# It holds the Debian release SUITE with its standard kernel, AppArmor, systemd, sshd and the agent's dependencies. Files
# that differ between machines or between builds of vzcluster are on a second disk (payload.go), which the image mounts at
# boot.
#
# `sh image.sh DIR SUITE PACKAGES` installs the comma-separated packages in place of the agent's dependencies.
set -eu
umask 022
export LC_ALL=C

dir=$1
suite=$2
extra=${3:-}
root=$dir/root
keyring=/usr/share/keyrings/debian-archive-keyring.gpg
mirror=$(apt-get indextargets --format '$(REPO_URI)' 2>/dev/null | grep -E '/debian/?$' | head -n 1) || :

# The kernel is unpacked, not installed: its package depends on initramfs-tools, and our initrd is only modules and a shell.
# The drivers of hardware that a machine lacks are left out, because they are most of the size and of the work of depmod.
cat >"$dir/kernel.sh" <<-'HOOK'
	set -eu
	export APT_CONFIG="$MMDEBSTRAP_APT_CONFIG"
	name=$(apt-cache depends linux-image-amd64 | sed -n 's/.*Depends: \(linux-image-[0-9][^ ]*\)$/\1/p' | head -n 1)
	cd "$1/tmp"
	apt-get -o APT::Sandbox::User=root download "$name"
	for unused in sound drivers/comedi drivers/gpu drivers/hid drivers/hwmon drivers/iio drivers/infiniband drivers/input \
		drivers/media drivers/net/ethernet drivers/net/usb drivers/net/wireless drivers/platform drivers/scsi \
		drivers/staging drivers/usb; do
		echo "*/kernel/$unused"
	done >unused
	dpkg-deb --fsys-tarfile ./linux-image-*.deb | tar -x --keep-directory-symlink --exclude-from=unused -C "$1"
	rm unused
	rm ./linux-image-*.deb "$1"/var/cache/apt/archives/*.deb 2>/dev/null || :
HOOK

packages=apparmor,systemd,systemd-sysv,kmod,iproute2,busybox-static,openssh-server,e2fsprogs
modules=virtio_net
if [ -n "$extra" ]; then
	set --
	packages=$packages,$extra
else
	set -- --dpkgopt='path-exclude=/usr/share/man/*' --dpkgopt='path-exclude=/usr/share/doc/*'
	packages=$packages,nftables,libseccomp2,libnet1,libnl-3-200,libprotobuf-c1
	modules="$modules overlay loop tun veth bridge br_netfilter nf_tables tcp_diag udp_diag unix_diag inet_diag netlink_diag af_packet_diag"
fi

mmdebstrap --quiet --mode=root --variant=apt --architectures=amd64 \
	--aptopt='Acquire::Languages "none"' --aptopt='Acquire::Check-Valid-Until "false"' \
	--dpkgopt='path-exclude=/usr/share/locale/*' --include="$packages" "$@" \
	--customize-hook="sh $dir/kernel.sh \"\$1\"" \
	"$suite" "$root" "deb [signed-by=$keyring] ${mirror:-http://deb.debian.org/debian} $suite main"

version=$(ls "$root/usr/lib/modules")
depmod -b "$root" "$version" 2>/dev/null || chroot "$root" depmod "$version"
mv "$root/boot/vmlinuz-$version" "$dir/vmlinuz"
rm -rf "$root/boot"/* "$root/var/cache/apt"/*.bin "$root/etc/ssh"/ssh_host_*
: >"$root/etc/machine-id"

# No udev: the hardware is fixed.
printf '%s\n' $modules >"$root/etc/modules-load.d/lab.conf"
echo '/dev/vda / ext4 rw,noatime 0 1' >"$root/etc/fstab"
mkdir "$root/opt/lab"
cat >"$root/etc/systemd/system/lab.service" <<-'UNIT'
	[Unit]
	Description=Configure this lab machine
	After=local-fs.target systemd-modules-load.service systemd-sysctl.service
	Before=ssh.service network-online.target
	[Service]
	Type=oneshot
	RemainAfterExit=yes
	ExecStart=/bin/sh -c 'mount -o ro /dev/vdb /opt/lab && exec sh /opt/lab/start'
	StandardOutput=tty
	TTYPath=/dev/ttyS0
	[Install]
	WantedBy=multi-user.target
	UNIT
printf '%s\n' 'HostKey /opt/lab/host_key' 'AuthorizedKeysFile /opt/lab/authorized_keys' 'PermitRootLogin prohibit-password' \
	'UsePAM no' 'PrintMotd no' 'UseDNS no' 'MaxSessions 100' 'StrictModes no' >"$root/etc/ssh/sshd_config.d/lab.conf"
ln -s /etc/systemd/system/lab.service "$root/etc/systemd/system/multi-user.target.wants/lab.service"
# Mask the console login and the units that a disposable machine does not need.
for unit in serial-getty@ttyS0.service getty@tty1.service getty-static.service apt-daily.timer apt-daily-upgrade.timer \
	dpkg-db-backup.timer e2scrub_all.timer e2scrub_reap.service fstrim.timer systemd-timesyncd.service ldconfig.service \
	systemd-journal-catalog-update.service systemd-update-done.service systemd-sysusers.service sys-kernel-debug.mount \
	sys-kernel-tracing.mount modprobe@drm.service modprobe@efi_pstore.service modprobe@fuse.service; do
	ln -sf /dev/null "$root/etc/systemd/system/$unit"
done
mkdir -p "$root/etc/systemd/journald.conf.d"
printf '%s\n' '[Journal]' 'Storage=volatile' >"$root/etc/systemd/journald.conf.d/lab.conf"

# The initrd: the modules of the root disk, in dependency order.
mkdir -p "$dir/initrd.d/bin" "$dir/initrd.d/dev" "$dir/initrd.d/proc" "$dir/initrd.d/root"
cp "$root/usr/bin/busybox" "$dir/initrd.d/bin/busybox"
for module in virtio_pci virtio_blk ext4; do
	chroot "$root" modprobe --set-version "$version" --show-depends "$module" | sed -n 's/^insmod \([^ ]*\).*/\1/p'
done | awk '!seen[$0]++' >"$dir/modules"
while read -r path; do
	cp "$root$path" "$dir/initrd.d/"
	echo "${path##*/}"
done <"$dir/modules" >"$dir/order"
{
	printf '%s\n' '#!/bin/busybox sh' '/bin/busybox mount -t devtmpfs dev /dev' '/bin/busybox mount -t proc proc /proc'
	while read -r name; do
		case $name in
		*.xz) printf '/bin/busybox unxz /%s\n/bin/busybox insmod /%s\n' "$name" "${name%.xz}" ;;
		*) printf '/bin/busybox insmod /%s\n' "$name" ;;
		esac
	done <"$dir/order"
	printf '%s\n' '/bin/busybox mount -o noatime /dev/vda /root' '/bin/busybox umount /proc' \
		'/bin/busybox mount --move /dev /root/dev' 'exec /bin/busybox switch_root /root /lib/systemd/systemd'
} >"$dir/initrd.d/init"
chmod 755 "$dir/initrd.d/init"
(cd "$dir/initrd.d" && find . | busybox cpio -o -H newc 2>/dev/null) >"$dir/initrd"

truncate -s 8G "$dir/root.img"
mke2fs -q -t ext4 -E lazy_itable_init=1,root_owner=0:0 -d "$root" "$dir/root.img"
rm -rf --one-file-system "$root" "$dir/initrd.d" "$dir/kernel.sh" "$dir/modules" "$dir/order"
