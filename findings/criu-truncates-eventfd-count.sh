#!/bin/sh
# CRIU 4.2.1 (Debian 4.2.1-1): dump and restore succeed, but keep only the lower 32 bits of the count of an eventfd.
#
# Observed output (the count, which is 2^32 + 7):
#   without checkpoint: 4294967303
#   with checkpoint: 7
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
import os, time
os.closerange(3, 1024)
counter = os.eventfd(0)
os.eventfd_write(counter, 2**32 + 7)
open("ready", "w").close()
while not os.path.exists("go"):
    time.sleep(0.1)
with open("value.new", "w") as f:
    f.write(str(os.eventfd_read(counter)))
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
[ "$without" = 4294967303 ] && [ "$with" = 7 ]
