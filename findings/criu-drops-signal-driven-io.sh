#!/bin/sh
# CRIU 4.2.1 (Debian 4.2.1-1): dump and restore succeed, but a FIFO with O_ASYNC then sends no SIGIO. It still shows
# the flag.
#
# Observed output (whether the flag is set, and whether a write causes the signal):
#   without checkpoint: True True
#   with checkpoint: True False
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
mkfifo fifo

cat >holder.py <<'PY'
import fcntl, os, signal, time
os.closerange(3, 1024)
signal.pthread_sigmask(signal.SIG_BLOCK, [signal.SIGIO])
receiver = os.open("fifo", os.O_RDWR)
fcntl.fcntl(receiver, fcntl.F_SETOWN, os.getpid())
fcntl.fcntl(receiver, fcntl.F_SETFL, os.O_ASYNC)
open("ready", "w").close()
while not os.path.exists("go"):
    time.sleep(0.1)
os.write(receiver, b"x")
with open("value.new", "w") as f:
    print(bool(fcntl.fcntl(receiver, fcntl.F_GETFL) & os.O_ASYNC), signal.SIGIO in signal.sigpending(), file=f)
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
[ "$without" = "True True" ] && [ "$with" = "True False" ]
