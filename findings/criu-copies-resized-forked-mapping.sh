#!/bin/sh
# CRIU 4.2.1 (Debian 4.2.1-1): a restore shares pages between a parent and its children only if their mappings have equal
# bounds. If the parent has resized a mapping by one page since the fork, each child gets a full copy of it. Neither the
# dump nor the restore warns. The check is check_cow_vmas in criu/mem.c.
#
# Observed output, for a parent and four children that share 64 MiB (sum of the proportional sizes of that mapping):
#   same: 64 MiB before, 64 MiB after
#   resized: 64 MiB before, 320 MiB after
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

mount -t tmpfs tmpfs /run # for the cache of CRIU
ip link set lo up
cat >holder.py <<'PY'
import mmap, os, sys, time
os.closerange(3, 1024)
data = mmap.mmap(-1, (64 << 20) + 4096, mmap.MAP_PRIVATE)
data.madvise(mmap.MADV_NOHUGEPAGE)  # also keeps the mapping from merging with its neighbours
for _ in range(64):
    data.write(os.urandom(1 << 20))
if all(os.fork() for _ in range(4)):
    if sys.argv[1] == "resized":
        data.resize(64 << 20)
    open(sys.argv[1] + "/ready", "w").close()
time.sleep(60)
PY
used() {
	for p in $1 $(cat /proc/$1/task/$1/children); do cat /proc/$p/smaps; done |
		awk '/^Size:/ { large = $2 >= 65536 } large && /^Pss:/ { sum += $2 } END { printf "%.0f", sum / 1024 }'
}
for case in same resized; do
	mkdir $case
	setsid python3 holder.py $case </dev/null >/dev/null 2>&1 &
	pid=$!
	wait_for $case/ready
	before=$(used $pid)
	children=$(cat /proc/$pid/task/$pid/children)
	criu dump --tree $pid --images-dir $case --log-file dump.log
	wait $pid || true
	for p in $children; do while [ -e /proc/$p ]; do sleep 0.1; done; done
	criu restore --restore-detached --images-dir $case --log-file restore.log
	echo "$case: $before MiB before, $(used $pid) MiB after"
done >seen
cat seen
[ "$(cat seen)" = "same: 64 MiB before, 64 MiB after
resized: 64 MiB before, 320 MiB after" ]
