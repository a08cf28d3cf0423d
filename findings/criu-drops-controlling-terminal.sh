#!/bin/sh
# CRIU 4.2.1 (Debian 4.2.1-1): dump and restore succeed, but only the session leader has its controlling terminal again.
# Its children can no longer open /dev/tty or use job control.
#
# Observed output (what a child of the leader gets from opening /dev/tty):
#   without checkpoint: opened
#   with checkpoint: ENXIO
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
import errno, os, time
os.closerange(3, 1024)
leader, master = os.forkpty()
if leader or os.fork():
    os.wait()
    os._exit(0)
open("ready", "w").close()
while not os.path.exists("go"):
    time.sleep(0.1)
with open("value.new", "w") as f:
    try:
        os.open("/dev/tty", os.O_RDWR)
        f.write("opened")
    except OSError as e:
        f.write(errno.errorcode[e.errno])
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
[ "$without" = opened ] && [ "$with" = ENXIO ]
