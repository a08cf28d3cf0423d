#!/bin/sh
# CRIU 4.2.1 (Debian 4.2.1-1): --external mnt[PATH] applies to every mount at PATH. A tmpfs on top of an external bind
# is not saved, and comes back as a second bind of the external directory. Dump and restore both succeed.
#
# Observed output (the file /data/f, which the tmpfs and the external directory both have):
#   before the checkpoint: tmpfs
#   after the restore: external
#
# Needs root, x86-64 and mmdebstrap.
set -eu
# Run in a new PID namespace, so that all processes are killed when the script exits.
[ $$ = 1 ] || exec unshare --pid --fork --mount-proc --kill-child sh "$0"
tmp=$(mktemp -d)
trap 'umount -l "$tmp/guest" || :; rm -rf "$tmp"' EXIT
cd "$tmp"
mmdebstrap --quiet --variant=extract --aptopt='Acquire::Check-Valid-Until "false"' --include=criu=4.2.1-1,busybox-static \
	sid root
lib=$tmp/root/usr/lib/x86_64-linux-gnu
criu() { "$lib/ld-linux-x86-64.so.2" --library-path "$lib" "$tmp/root/usr/sbin/criu" "$@"; }
wait_for() { for _ in $(seq 100); do [ ! -e "$1" ] || return 0; sleep 0.1; done; echo "$1 did not appear" >&2; exit 1; }
mkdir images external guest guest/data guest/old guest/proc
cp root/usr/bin/busybox guest/
echo external >external/f
mount --bind guest guest

setsid unshare --mount bash -ec '
	mount --bind external guest/data
	mount -t tmpfs tmpfs guest/data
	echo tmpfs >guest/data/f
	cd guest
	mount -t proc proc proc
	./busybox pivot_root . old
	/busybox umount -l /old
	for fd in {0..255}; do eval "exec $fd<&-"; done # their mounts are gone
	exec /busybox sh -c "/busybox touch /ready; while :; do /busybox sleep 300; done"' &
pid=$!
wait_for guest/ready
before=$(cat /proc/$pid/root/data/f)
criu dump --tree $pid --images-dir images --external 'mnt[/data]:data'
wait $pid 2>/dev/null || :
criu restore --images-dir images --restore-detached --root "$tmp/guest" --external "mnt[data]:$tmp/external"
after=$(cat /proc/$pid/root/data/f)
printf 'before the checkpoint: %s\nafter the restore: %s\n' "$before" "$after"
[ "$before" = tmpfs ] && [ "$after" = external ]
