#!/bin/sh
# NetworkManager 1.52.1 (Debian 13): the device specification type:veth does not match a veth whose peer is in another
# network namespace, as in every container. NetworkManager manages it as an Ethernet device. driver:veth matches.
#
# Observed output:
#   type:veth gives eth0:ethernet:managed
#   driver:veth gives eth0:ethernet:unmanaged
#
# Needs root and mmdebstrap.
set -eu
# Run in new PID and mount namespaces, so that no process or mount outlives the script.
[ $$ = 1 ] || exec unshare --pid --fork --mount-proc --kill-child sh "$0"
tmp=$(mktemp -d)
trap 'rm -rf "$tmp"' EXIT
mmdebstrap --quiet --variant=essential --include=network-manager,iproute2,mount trixie "$tmp/root"
chroot "$tmp/root" NetworkManager --version | grep -qx '1\.52\.1'

cat >"$tmp/root/try" <<'SH'
mount -t proc proc /proc
mount -t sysfs -o ro sysfs /sys # read-only, so that NetworkManager does not wait for udev
mount -t tmpfs tmpfs /run
printf '[keyfile]\nunmanaged-devices=%s\n' "$1" >/etc/NetworkManager/conf.d/try.conf
mkdir /run/dbus
ip netns add other
ip link add eth0 up type veth peer name peer netns other
ip -n other link set peer up
dbus-daemon --system
NetworkManager
for _ in $(seq 100); do line=$(nmcli -t -f device,type,state device 2>/dev/null | grep ^eth0) && break; sleep 0.3; done
sleep 5
line=$(nmcli -t -f device,type,state device | grep ^eth0)
case $line in *:unmanaged) ;; *) line=${line%:*}:managed ;; esac
echo "$1 gives $line"
SH
out=$(for spec in type:veth driver:veth; do
	unshare --net --mount --pid --fork --uts sh -c 'mount --bind "$0" "$0" && exec chroot "$0" sh -e /try "$1"' "$tmp/root" $spec
done)
echo "$out"
[ "$out" = "type:veth gives eth0:ethernet:managed
driver:veth gives eth0:ethernet:unmanaged" ]
