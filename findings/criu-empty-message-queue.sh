#!/bin/sh
# CRIU 4.2.1 (Debian 4.2.1-1): the dump of a process with an open POSIX message queue fails, even if the queue is empty
# and the mqueue file system is mounted.
#
# Observed output (the mount id varies):
#   Error (criu/files-reg.c:1790): Can't lookup mount=312 for fd=3 path=/queue
#
# Needs root, x86-64, mmdebstrap and python3.
set -eu
# Run in a new PID namespace, so that all processes are killed when the script exits.
[ $$ = 1 ] || exec unshare --pid --fork --mount-proc --ipc --kill-child sh "$0"
tmp=$(mktemp -d)
trap 'rm -rf "$tmp"' EXIT
cd "$tmp"
mmdebstrap --quiet --variant=extract --aptopt='Acquire::Check-Valid-Until "false"' --include=criu=4.2.1-1 sid root
lib=$tmp/root/usr/lib/x86_64-linux-gnu
criu() { "$lib/ld-linux-x86-64.so.2" --library-path "$lib" "$tmp/root/usr/sbin/criu" "$@"; }
wait_for() { for _ in $(seq 100); do [ ! -e "$1" ] || return 0; sleep 0.1; done; echo "$1 did not appear" >&2; exit 1; }
mkdir images

mkdir queues
mount -t mqueue none queues
trap 'umount "$tmp/queues"; rm -rf "$tmp"' EXIT
cat >holder.py <<'PY'
import ctypes, os, time
os.closerange(3, 1024)
assert ctypes.CDLL(None).mq_open(b"/queue", os.O_CREAT | os.O_RDWR, 0o600, None) >= 0
open("ready", "w").close()
time.sleep(60)
PY
setsid python3 holder.py </dev/null >/dev/null 2>&1 &
pid=$!
wait_for ready
if criu dump --tree $pid --images-dir images --log-file dump.log 2>/dev/null; then echo "the dump succeeded unexpectedly"; exit 1; fi
grep "Can't lookup mount=.* path=/queue" images/dump.log
