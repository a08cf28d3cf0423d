#!/bin/sh
# Linux 6.1 and 6.12 (Debian 12 and 13): the device mapper splits a write with REQ_PREFLUSH and REQ_FUA, such as a commit
# of ext4, into an empty flush and the write. The empty flush keeps REQ_FUA, as block_bio_queue shows ("FWFSM + 0"). A
# disk that has a write cache and no FUA then gets two flushes for it. Each fsync on a logical volume therefore costs
# three flushes, and two on the disk itself.
#
# Observed output, for the flushes of 20 synced appends on the disk and on a linear device:
#   40 60
#
# Needs root, dmsetup, and a kernel with the device mapper.
set -eu
tmp=$(mktemp -d /var/tmp/flushes.XXXXXX)
truncate -s 200M "$tmp/disk"
mkfs.ext4 -q -b 4096 -E lazy_itable_init=0,lazy_journal_init=0 "$tmp/disk"
mkdir "$tmp/mnt"
disk=$(losetup --find --show "$tmp/disk")
name=flushes-$$
trap 'dmsetup remove --retry "$name" || :; losetup -d "$disk"; rm -rf --one-file-system "$tmp"' EXIT
flushes() { awk '{print $16}' "/sys/block/${disk#/dev/}/stat"; }
count() {
	mount "$1" "$tmp/mnt"
	before=$(flushes)
	dd if=/dev/zero of="$tmp/mnt/log-${1##*/}" bs=4k count=20 oflag=sync status=none
	echo $(($(flushes) - before))
	umount "$tmp/mnt"
}
direct=$(count "$disk")
dmsetup create "$name" --table "0 409600 linear $disk 0"
dmsetup mknodes "$name" # without udev
mapped=$(count "/dev/mapper/$name")
echo "$direct $mapped"
[ "$mapped" -ge $((direct + 15)) ]
