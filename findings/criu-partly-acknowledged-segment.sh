#!/bin/sh
# CRIU 4.2.1 (Debian 4.2.1-1): the dump of a TCP connection fails while its peer has acknowledged only a part of one
# segment. Linux keeps that segment whole until it sends the rest again, so the send queue has more bytes than SIOCOUTQ
# reports, and CRIU takes that for an error. A receiver that is short of memory can cause this state. Here a socket
# filter does, which accepts one byte of each segment.
#
# Observed output:
#   the dump failed: recv failed (1000, want 999)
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
ip link set lo up
cat >holder.py <<'PY'
import ctypes, os, socket, struct, time
os.closerange(3, 1024)
listener = socket.create_server(("127.0.0.1", 9000))
sender = socket.create_connection(("127.0.0.1", 9000))
receiver, _ = listener.accept()
BPF_RET, SO_ATTACH_FILTER, HEADER = 6, 26, 32
program = ctypes.create_string_buffer(struct.pack("HBBI", BPF_RET, 0, 0, HEADER + 1))
receiver.setsockopt(socket.SOL_SOCKET, SO_ATTACH_FILTER, struct.pack("HP", 1, ctypes.addressof(program)))
sender.sendall(bytes(1000))
receiver.recv(1)
open("ready", "w").close()
time.sleep(60)
PY
setsid python3 holder.py </dev/null >/dev/null 2>&1 &
pid=$!
wait_for ready
if criu dump --tree $pid --images-dir . --log-file dump.log --tcp-established --network-lock skip 2>/dev/null; then
	echo "the dump succeeded"
	exit 1
fi
seen=$(grep -o 'recv failed ([0-9]*, want [0-9]*)' dump.log)
echo "the dump failed: $seen"
# Each retransmission shortens the segment by one byte.
echo "$seen" | awk -F '[(,) ]+' '{ exit $3 != $5 + 1 }'
