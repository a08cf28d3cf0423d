#!/bin/sh
# CRIU 4.2.1 (Debian 4.2.1-1): dump and restore succeed, but an inotify watch loses IN_ONESHOT.
#
# Observed output (the events that a one-shot watch reports for three new directories):
#   without checkpoint: 1
#   with checkpoint: 3
#
# Needs root, x86-64, mmdebstrap and python3.
set -eu
# Run in a new PID namespace, so that all processes are killed when the script exits.
[ $$ = 1 ] || exec unshare --pid --fork --mount-proc --kill-child sh "$0"
tmp=$(mktemp -d)
trap 'rm -rf "$tmp"' EXIT
cd "$tmp"
mmdebstrap --quiet --variant=extract --aptopt='Acquire::Check-Valid-Until "false"' --include=criu=4.2.1-1 sid root
lib=$tmp/root/usr/lib/x86_64-linux-gnu
criu() { "$lib/ld-linux-x86-64.so.2" --library-path "$lib" "$tmp/root/usr/sbin/criu" "$@"; }
wait_for() { for _ in $(seq 100); do [ ! -e "$1" ] || return 0; sleep 0.1; done; echo "$1 did not appear" >&2; exit 1; }
mkdir images

cat >holder.py <<'PY'
import ctypes, os, tempfile, time
os.closerange(3, 1024)
IN_CREATE, IN_ONESHOT = 0x100, 0x80000000
libc = ctypes.CDLL(None)
watched = tempfile.mkdtemp(dir=".")
queue = libc.inotify_init()
assert libc.inotify_add_watch(queue, watched.encode(), ctypes.c_uint32(IN_CREATE | IN_ONESHOT)) > 0
open("ready", "w").close()
while not os.path.exists("go"):
    time.sleep(0.1)
for i in range(3):
    os.mkdir(f"{watched}/new{i}")
with open("value.new", "w") as f:
    f.write(str(os.read(queue, 4096).count(b"new")))
os.rename("value.new", "value")
PY
start() {
	rm -f ready go value
	setsid python3 holder.py </dev/null >/dev/null 2>&1 &
	pid=$!
	wait_for ready
}
finish() { touch go; wait_for value; cat value; }

start
without=$(finish)
start
criu dump --tree $pid --images-dir images
wait $pid 2>/dev/null || :
criu restore --images-dir images --restore-detached
with=$(finish)
printf 'without checkpoint: %s\nwith checkpoint: %s\n' "$without" "$with"
[ "$without" = 1 ] && [ "$with" = 3 ]
