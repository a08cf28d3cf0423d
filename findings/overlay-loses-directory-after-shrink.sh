#!/bin/sh
# Linux 7.3 with e2fsprogs 1.47.0: an overlay with nfs_export=on stores the file handle of each copied-up directory in its
# index. resize2fs renumbers the inodes in the part of an ext4 that it removes. The next mount of the overlay succeeds,
# takes such a directory for deleted, and replaces its entry in the index with a whiteout. From then on each lookup of
# the directory fails, although its files are in both layers and e2fsck finds nothing.
#
# Observed output:
#   ls: cannot access 'root/etc': Input/output error
#
# Needs root and Debian 12.
set -eu
tmp=$(mktemp -d /var/tmp/shrink.XXXXXX)
trap 'umount -q "$tmp/root" "$tmp/disk" || :; rm -rf --one-file-system "$tmp"' EXIT
cd "$tmp"
apt-get -qq -o APT::Sandbox::User=root download 'e2fsprogs=1.47.0-2*'
dpkg-deb -x e2fsprogs_*.deb programs
PATH=$tmp/programs/sbin:$PATH
mkdir -p lower/etc disk root
truncate -s 1G image
mkfs.ext4 -q -N 1024 -J size=4 image
attach() {
	mount -o loop image disk
	mkdir -p disk/upper disk/work
	mount -t overlay -o lowerdir=lower,upperdir=disk/upper,workdir=disk/work,index=on,nfs_export=on overlay root
}
attach
seq -f root/f%g 700 | xargs touch # takes the low inode numbers
touch root/etc/new
rm root/f*
umount root disk
e2fsck -fp image >/dev/null
resize2fs image 200M >/dev/null 2>&1
e2fsck -fp image >/dev/null
attach
ls disk/upper/etc/new >/dev/null
LC_ALL=C ls root/etc 2>&1 | grep 'Input/output error'
