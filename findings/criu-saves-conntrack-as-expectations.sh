#!/bin/sh
# CRIU 4.2.1 (Debian 4.2.1-1): the image for conntrack expectations holds a second copy of the conntrack entries, because
# the dump asks the netlink subsystem of the entries for both. No expectation is saved.
#
# Observed output, for a namespace with one UDP flow and no expectation (subsystem 1 is entries, 2 is expectations):
#   netns-ct: [1]
#   netns-exp: [1]
#
# Needs root, x86-64, mmdebstrap, iproute2, nftables and python3.
set -eu
# Run in a new PID namespace, so that all processes are killed when the script exits.
[ $$ = 1 ] || exec unshare --pid --fork --mount-proc --kill-child sh "$0"
tmp=$(mktemp -d)
trap 'rm -rf "$tmp"' EXIT
cd "$tmp"
mmdebstrap --quiet --variant=extract --aptopt='Acquire::Check-Valid-Until "false"' --include=criu=4.2.1-1 sid root
lib=$tmp/root/usr/lib/x86_64-linux-gnu
mkdir images

setsid unshare --net bash -ec '
	ip link set lo up
	nft "table ip t { chain c { type filter hook output priority 0; ct state new accept; }; }"
	echo >/dev/udp/127.0.0.1/9
	touch ready
	for fd in {3..99}; do exec {fd}>&-; done
	exec sleep 600' </dev/null >/dev/null 2>&1 &
pid=$!
for _ in $(seq 100); do [ "$(cat /proc/$pid/comm)" != sleep ] || [ ! -e ready ] || break; sleep 0.1; done
"$lib/ld-linux-x86-64.so.2" --library-path "$lib" "$tmp/root/usr/sbin/criu" dump --tree $pid --images-dir images \
	--empty-ns net --network-lock skip

python3 - <<'PY'
import glob, struct
found = {}
for name in "netns-ct", "netns-exp":
    data, found[name] = open(glob.glob(f"images/{name}-*.img")[0], "rb").read()[8:], []
    while data:
        size, kind = struct.unpack_from("IH", data)
        found[name].append(kind >> 8)
        data = data[size:]
    print(f"{name}: {found[name]}")
assert found == {"netns-ct": [1], "netns-exp": [1]}
PY
