#!/bin/sh
# CRIU 4.2.1 (Debian 4.2.1-1): dump and restore succeed, but lose the SEM_UNDO adjustment of a System V semaphore.
# A process that holds the semaphore no longer releases it when it exits.
#
# Observed output (the semaphore's value after the holder has exited):
#   without checkpoint: 1
#   with checkpoint: 0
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

cat >holder.py <<'PY'
import ctypes, os, struct, time
os.closerange(3, 1024)
libc = ctypes.CDLL(None)
SEM_UNDO, GETVAL, SETVAL = 0x1000, 12, 16
sem = libc.semget(0, 1, 0o600)
assert libc.semctl(sem, 0, SETVAL, 1) == 0
child = os.fork()
if child == 0:
    assert libc.semop(sem, struct.pack("Hhh", 0, -1, SEM_UNDO), 1) == 0
    open("ready", "w").close()
    while not os.path.exists("go"):
        time.sleep(0.1)
    os._exit(0)
os.waitpid(child, 0)
with open("value.new", "w") as f:
    f.write(str(libc.semctl(sem, 0, GETVAL)))
os.rename("value.new", "value")
PY
start() {
	rm -f ready go value
	setsid unshare --ipc python3 holder.py </dev/null >/dev/null 2>&1 &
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
[ "$without" = 1 ] && [ "$with" = 0 ]
