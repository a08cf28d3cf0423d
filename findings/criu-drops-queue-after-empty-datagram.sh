#!/bin/sh
# CRIU 4.2.1 (Debian 4.2.1-1): dump and restore succeed, but drop the whole queue of a unix datagram socket if its
# first datagram is empty. systemd stores the namespaces of a service as descriptors in such datagrams.
#
# Observed output (the lengths of the received datagrams):
#   without checkpoint: [0, 4]
#   with checkpoint: []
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
import os, select, socket, time
os.closerange(3, 1024)
sender, receiver = socket.socketpair(type=socket.SOCK_DGRAM)
sender.send(b"")
sender.send(b"data")
open("ready", "w").close()
while not os.path.exists("go"):
    time.sleep(0.1)
lengths = []
while select.select([receiver], [], [], 0)[0]:
    lengths.append(len(receiver.recv(16)))
with open("value.new", "w") as f:
    f.write(str(lengths))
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
[ "$without" = '[0, 4]' ] && [ "$with" = '[]' ]
