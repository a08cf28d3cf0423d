#!/bin/sh
# CRIU 4.2.1 (Debian 4.2.1-1): a UDP socket that is connected to a broadcast address is dumped, but the restore fails.
# connect(2) accepts such an address only with SO_BROADCAST, which the original socket had.
#
# Observed message:
#   inet: Can't connect inet socket back: Permission denied
#
# Needs root, x86-64, iproute2, mmdebstrap and python3.
set -eu
if [ $$ != 1 ]; then
	tmp=$(mktemp -d)
	trap 'rm -rf "$tmp"' EXIT
	mmdebstrap --quiet --variant=extract --aptopt='Acquire::Check-Valid-Until "false"' --include=criu=4.2.1-1 sid "$tmp/root"
	# Continue in new namespaces, so that all processes are killed when the script exits.
	unshare --pid --fork --mount-proc --net --kill-child sh "$0" "$tmp"
	exit
fi
tmp=$1
cd "$tmp"
lib=$tmp/root/usr/lib/x86_64-linux-gnu
criu() { "$lib/ld-linux-x86-64.so.2" --library-path "$lib" "$tmp/root/usr/sbin/criu" "$@"; }
wait_for() { for _ in $(seq 100); do [ ! -e "$1" ] || return 0; sleep 0.1; done; echo "$1 did not appear" >&2; exit 1; }
mkdir images

ip link set lo up
cat >holder.py <<'PY'
import os, socket, time
os.closerange(3, 1024)
s = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
s.setsockopt(socket.SOL_SOCKET, socket.SO_BROADCAST, 1)
s.connect(("127.255.255.255", 9))
open("ready", "w").close()
time.sleep(60)
PY
setsid python3 holder.py </dev/null >/dev/null 2>&1 &
pid=$!
wait_for ready
criu dump --tree $pid --images-dir images --log-file dump.log
wait $pid || true
if criu restore --restore-detached --images-dir images --log-file restore.log 2>/dev/null; then echo "the restore succeeded unexpectedly"; exit 1; fi
grep "Can't connect inet socket back: Permission denied" images/restore.log
