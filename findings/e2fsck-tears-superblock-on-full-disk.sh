#!/bin/sh
# e2fsprogs 1.47.0: if e2fsck -p runs out of space while it replays the journal of a sparse image, it can leave a
# superblock with a wrong checksum. The replay has replaced the superblock, and e2fsck then writes only the fields that
# differ from the one that it had read before. With space again, e2fsck refuses the image, because one with a single
# block group has no backup superblock. The same image is repaired if there is space from the start.
#
# Observed output, with the exit codes of two runs:
#   with space: first 1, second 0, checksum right
#   full: first 4, second 8, checksum wrong
#
# Needs root and Debian 12.
set -eu
expected=$(sed -n 's/^#   //p' "$0")
tmp=$(mktemp -d /var/tmp/torn.XXXXXX)
trap 'umount -q "$tmp/root" "$tmp/disk" || :; rm -rf --one-file-system "$tmp"' EXIT
cd "$tmp"
apt-get -qq -o APT::Sandbox::User=root download 'e2fsprogs=1.47.0-2*'
dpkg-deb -x e2fsprogs_*.deb programs
PATH=$tmp/programs/sbin:$PATH
mkdir root disk
mount -t tmpfs -o size=16M tmpfs disk

# The journal of the copy has the superblock, which a deletion changes, and the block of a new directory, which is still
# a hole. The state 3 asks for a check, as the kernel does after an I/O error.
truncate -s 32M mounted
mkfs.ext4 -q -b 4096 -E lazy_itable_init=1,lazy_journal_init=1 mounted
mount -o loop,noinit_itable mounted root
echo x >root/file
rm root/file
mkdir root/directory
echo kept >root/file
sync root/file root
cp --sparse=always mounted image
umount root
debugfs -w -R 'ssv state 3' image 2>/dev/null
sleep 1 # the time of the last write must change

repair() { e2fsck -f -p disk/image >/dev/null 2>&1 && echo 0 || echo $?; }
checksum() { debugfs -n -R stats disk/image 2>&1 | grep -q 'Expected Checksum' && echo wrong || echo right; }
for case in 'with space' full; do
	cp --sparse=always image disk/image
	[ "$case" != full ] || cat /dev/zero >disk/junk 2>/dev/null || :
	first=$(repair)
	rm -f disk/junk
	echo "$case: first $first, second $(repair), checksum $(checksum)"
done | tee seen
[ "$(cat seen)" = "$expected" ]
