#!/bin/sh
# CRIU 4.2.1 (Debian 4.2.1-1): a dump changes the umask of each stopped process for a moment. dump_misc in
# criu/pie/parasite.c reads it by calling umask(0), and then sets it back. A program that reads /proc/PID/status beside
# the dump can therefore record a umask that the process has never chosen.
#
# Observed output, for a sleeping process with the umask 027 that is dumped up to 1,000 times:
#   umasks seen: 0027 0000
#   afterwards: 0027
#
# Needs root, x86-64, two idle CPUs, iproute2, mmdebstrap and python3.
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

mount -t tmpfs tmpfs /run # for the cache of CRIU
ip link set lo up
cat >reader.py <<'PY'
import os, sys
status = os.open(f"/proc/{sys.argv[1]}/status", os.O_RDONLY)
def umask():
    return os.pread(status, 40, 0).split()[3].decode()
first = other = umask()
while other == first:
    other = umask()
print("umasks seen:", first, other)
PY
umask 027
setsid python3 -c 'import os; os.closerange(3, 1024); os.execvp("sleep", ["sleep", "600"])' </dev/null >/dev/null 2>&1 &
pid=$!
sleep 1
python3 reader.py $pid >seen &
mkdir images
for _ in $(seq 1000); do
	criu dump --tree $pid --images-dir images --log-file dump.log --leave-running
	[ ! -s seen ] || break
done
awk '/^Umask/ { print "afterwards:", $2 }' /proc/$pid/status >>seen
cat seen
[ "$(cat seen)" = "umasks seen: 0027 0000
afterwards: 0027" ]
