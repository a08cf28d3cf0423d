#!/bin/sh
# Linux 7.3, on an ext4 of e2fsprogs 1.47.0: an overlay that was unmounted cleanly cannot be mounted again while its upper
# file system has fewer than three free inodes. Its work directory exists already, and the mount keeps none of them. A
# read-only mount fails too, so a user cannot reach the files through the overlay to delete some.
#
# Observed output:
#   0 free: ro fails, rw fails
#   1 free: ro fails, rw fails
#   2 free: ro fails, rw fails
#   3 free: ro works, rw works
#
# Needs root and Debian 12.
set -eu
expected=$(sed -n 's/^#   //p' "$0")
tmp=$(mktemp -d /var/tmp/inodes.XXXXXX)
trap 'umount -q "$tmp/root" "$tmp/disk" || :; rm -rf --one-file-system "$tmp"' EXIT
cd "$tmp"
apt-get -qq -o APT::Sandbox::User=root download 'e2fsprogs=1.47.0-2*'
dpkg-deb -x e2fsprogs_*.deb programs
mkdir lower disk root
truncate -s 16M image
programs/sbin/mkfs.ext4 -q -N 64 image
mount -o loop image disk
mkdir disk/upper disk/work
attach() { mount -t overlay -o "$1,lowerdir=lower,upperdir=disk/upper,workdir=disk/work,index=on" overlay root; }
try() { attach "$1" 2>/dev/null && umount root && echo "$1 works" || echo "$1 fails"; }
attach rw
seq -f root/%g 64 | xargs touch 2>/dev/null || :
umount root
for file in 1 2 3 4; do
	echo "$(stat -fc %d disk) free: $(try ro), $(try rw)"
	rm disk/upper/$file
done | tee seen
[ "$(cat seen)" = "$expected" ]
