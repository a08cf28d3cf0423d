#!/bin/sh
# Linux 6.12.117 (Debian 13): after an error, an ext4 with errors=remount-ro also refuses to open intact files for
# reading. /proc/mounts still shows it as rw. The files can be read again after a new mount. So data cannot be copied
# off such a file system while anything keeps it mounted. The error comes from the kernel's own switch for tests.
#
# Observed output:
#   before: intact
#   after: cat: can't open '/mnt/file': Input/output error
#   mode: rw
#   mounted again: intact
#
# Needs root, x86-64, e2fsprogs, mmdebstrap and qemu-system-x86. The kernel runs in QEMU.
set -eu
version=6.12.117+deb13-cloud-amd64
tmp=$(mktemp -d)
trap 'rm -rf "$tmp"' EXIT
cd "$tmp"
mmdebstrap --quiet --variant=extract --aptopt='Acquire::Check-Valid-Until "false"' \
	--include="linux-image-$version,busybox-static" trixie root

mkdir -p files initrd/bin initrd/dev initrd/proc initrd/sys initrd/mnt
echo intact >files/file
mke2fs -q -t ext4 -d files initrd/disk 8M >/dev/null
cp root/usr/bin/busybox initrd/bin
initrd/bin/busybox xzcat "root/usr/lib/modules/$version/kernel/drivers/block/loop.ko.xz" >initrd/loop.ko
cat >initrd/init <<'INIT'
#!/bin/busybox sh
trap 'poweroff -f' EXIT
set -e
/bin/busybox --install -s /bin
mount -t devtmpfs dev /dev
mount -t proc proc /proc
mount -t sysfs sys /sys
insmod /loop.ko
losetup /dev/loop0 /disk
mount -t ext4 -o errors=remount-ro /dev/loop0 /mnt
echo "= before: $(cat /mnt/file)"
echo test >/sys/fs/ext4/loop0/trigger_fs_error
echo "= after: $(cat /mnt/file 2>&1)"
echo "= mode: $(awk '$2 == "/mnt" { print substr($4, 1, 2) }' /proc/mounts)"
umount /mnt
mount -t ext4 -o ro /dev/loop0 /mnt
echo "= mounted again: $(cat /mnt/file)"
INIT
chmod +x initrd/init
(cd initrd && find . | bin/busybox cpio -o -H newc 2>/dev/null) >initrd.cpio

timeout 300 qemu-system-x86_64 -m 256 -display none -nodefaults -no-reboot -serial file:console \
	-kernel "root/boot/vmlinuz-$version" -initrd initrd.cpio -append 'console=ttyS0 loglevel=0 panic=-1'
tr -d '\r' <console | sed -n 's/^= //p' | tee seen
[ "$(cat seen)" = "before: intact
after: cat: can't open '/mnt/file': Input/output error
mode: rw
mounted again: intact" ] || { cat console; exit 1; }
