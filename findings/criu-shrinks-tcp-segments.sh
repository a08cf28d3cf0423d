#!/bin/sh
# CRIU 4.2.1 (Debian 4.2.1-1): a restored TCP connection sends segments of 524 bytes, whatever size it had negotiated,
# and stays at that size while data flows. CRIU sets the peer's limit after connect(), where Linux has already computed
# the size from the default of 536 bytes. Linux computes it again only if the peer's window reaches a new maximum.
#
# Observed output, for a connection with an MTU of 1500 and a receiver with a fixed buffer:
#   before: 1448
#   after the restore and 10 MB more: 524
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
ip link set lo mtu 1500 up
cat >holder.py <<'PY'
import os, socket, time
os.closerange(3, 1024)
listener = socket.socket()
listener.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 65536)
listener.bind(("127.0.0.1", 9000))
listener.listen()
sender = socket.create_connection(("127.0.0.1", 9000))
receiver, _ = listener.accept()
def transfer(name):
    for _ in range(1000):
        sender.sendall(bytes(10000))
        receiver.recv(10000, socket.MSG_WAITALL)
    time.sleep(0.5)  # for the last acknowledgement
    with open("size", "w") as f:
        print(sender.getsockopt(socket.IPPROTO_TCP, socket.TCP_MAXSEG), file=f)
    os.rename("size", name)
transfer("before")
while not os.path.exists("go"):
    time.sleep(0.1)
transfer("after")
PY
setsid python3 holder.py </dev/null >/dev/null 2>&1 &
pid=$!
wait_for before
# The connection is idle, so it needs no lock.
criu dump --tree $pid --images-dir . --log-file dump.log --tcp-established --network-lock skip
wait $pid || true
criu restore --restore-detached --images-dir . --log-file restore.log --tcp-established --network-lock skip
touch go
wait_for after
seen="before: $(cat before)
after the restore and 10 MB more: $(cat after)"
echo "$seen"
[ "$seen" = "before: 1448
after the restore and 10 MB more: 524" ]
