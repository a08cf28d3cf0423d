#!/bin/sh
# keepalived 2.2.7 (Debian 12): with use_vmac, it creates nftables rules and never reads all of the kernel's replies.
# They stay in its netfilter netlink socket, and a checkpoint cannot save the queue of such a socket.
#
# Observed output:
#   without use_vmac: 0 sockets with unread messages
#   with use_vmac: 1 sockets with unread messages
#
# Needs root, Debian 12 and iproute2.
set -eu
tmp=$(mktemp -d)
trap 'rm -rf "$tmp"' EXIT
mkdir "$tmp/partial"
apt-get install -qq --download-only --reinstall --no-install-recommends -o Dir::Cache::archives="$tmp" \
	-o Debug::NoLocking=1 'keepalived=1:2.2.7-*' >/dev/null 2>&1
for deb in "$tmp"/*.deb; do dpkg-deb -x "$deb" "$tmp/root"; done

cat >"$tmp/try" <<'SH'
cd "$(dirname "$0")"
mount -t tmpfs tmpfs /run
ip link add eth0 up type veth peer name peer
ip link set peer up
ip address add 192.0.2.1/24 dev eth0
printf 'vrrp_instance lb {\ninterface eth0\nvirtual_router_id 51\n%s\nvirtual_ipaddress {\n192.0.2.9/24\n}\n}\n' "$1" >conf
lib=$(uname -m)-linux-gnu
LD_LIBRARY_PATH=$PWD/root/usr/lib/$lib:$PWD/root/lib/$lib root/usr/sbin/keepalived -n -f "$PWD/conf" &
timeout 60 sh -c 'until ip address | grep -q 192.0.2.9; do sleep 0.3; done'
sleep 3
echo "$(awk 'NR > 1 && $5 > 0' /proc/net/netlink | wc -l) sockets with unread messages"
SH
try() { unshare --net --mount --pid --fork --mount-proc --kill-child sh -e "$tmp/try" "$1"; }
out="without use_vmac: $(try '')
with use_vmac: $(try use_vmac)"
echo "$out"
[ "$out" = "without use_vmac: 0 sockets with unread messages
with use_vmac: 1 sockets with unread messages" ]
