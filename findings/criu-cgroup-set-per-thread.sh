#!/bin/sh
# CRIU 4.2.1 (Debian 4.2.1-1): in a cgroup namespace, every thread outside of the first process gets a set of cgroups of
# its own, although all are in the same cgroups. The dump walks every hierarchy again for each set, and the
# restore moves each thread. dump_thread_cgroup in criu/cgroup.c looks for an equal set before it has copied the
# namespace's prefix into the new one.
#
# Observed output, for a process with 20 children in one cgroup (one set is that of CRIU itself):
#   without a cgroup namespace: 2 sets
#   with a cgroup namespace: 22 sets
#
# Needs root, x86-64, a mounted cgroup v2 hierarchy, iproute2, mmdebstrap and python3.
set -eu
if [ $$ != 1 ]; then
	tmp=$(mktemp -d)
	group=$(mktemp -d -p "$(findmnt -nf -t cgroup2 -o TARGET)")
	trap 'rm -rf "$tmp"; rmdir "$group"' EXIT
	mmdebstrap --quiet --variant=extract --aptopt='Acquire::Check-Valid-Until "false"' --include=criu=4.2.1-1 sid "$tmp/root"
	# Continue in new namespaces, so that all processes are killed when the script exits.
	unshare --pid --fork --mount-proc --net --kill-child sh "$0" "$tmp" "$group"
	exit
fi
tmp=$1 group=$2
cd "$tmp"
lib=$tmp/root/usr/lib/x86_64-linux-gnu
criu() { "$lib/ld-linux-x86-64.so.2" --library-path "$lib" "$tmp/root/usr/sbin/criu" "$@"; }
wait_for() { for _ in $(seq 100); do [ ! -e "$1" ] || return 0; sleep 0.1; done; echo "$1 did not appear" >&2; exit 1; }

mount -t tmpfs tmpfs /run # for the cache of CRIU
ip link set lo up
cat >holder.py <<'PY'
import os, sys, time
os.closerange(3, 1024)
if all(os.fork() for _ in range(20)):
    open(sys.argv[1] + "/ready", "w").close()
time.sleep(60)
PY
for case in without with; do
	mkdir $case
	[ $case = with ] && namespace='unshare --cgroup' || namespace=
	setsid sh -c "echo 0 >$group/cgroup.procs && exec $namespace python3 holder.py $case" </dev/null >/dev/null 2>&1 &
	pid=$!
	wait_for $case/ready
	criu dump --tree $pid --images-dir $case --log-file dump.log -v4
	echo "$case a cgroup namespace: $(grep -c 'New css ID' $case/dump.log) sets"
done >seen
cat seen
[ "$(cat seen)" = "without a cgroup namespace: 2 sets
with a cgroup namespace: 22 sets" ]
