#!/bin/sh
# `sh zfs.sh DIR KERNEL` writes DIR/KERNEL.tar, unless it exists. The archive holds Debian 13's OpenZFS for a lab
# machine whose `uname -r` is KERNEL: the programs, their libraries, and the modules in /opt/zfs. Debian has only the
# source of the modules. They are compiled in a chroot, because emulation would take a day.
set -eu
umask 022
export LC_ALL=C

dir=$1
kernel=$2
root=$dir/build
mkdir -p "$dir"
exec 9<"$dir"
flock 9
[ ! -e "$dir/$kernel.tar" ] || exit 0

mirror=$(apt-get indextargets --format '$(REPO_URI)' 2>/dev/null | grep -E '/debian/?$' | head -n 1) || :
keyring=/usr/share/keyrings/debian-archive-keyring.gpg
rm -rf --one-file-system "$root"
# The mounts of an interrupted build go with the namespace.
unshare --mount mmdebstrap --quiet --mode=root --variant=apt --architectures=amd64 \
	--aptopt='Acquire::Languages "none"' --aptopt='Acquire::Check-Valid-Until "false"' \
	--include="linux-headers-$kernel,make,libc6-dev,gcc,file,kmod" \
	--customize-hook='chroot "$1" sh -c "cd /tmp && apt-get -qq download zfs-dkms zfsutils-linux libzfs6linux \
		libzpool6linux libnvpair3linux libuutil3linux libtirpc3t64 && mv *.deb /opt"' \
	trixie "$root" "deb [signed-by=$keyring] ${mirror:-http://deb.debian.org/debian} trixie main contrib"

cat >"$root/build.sh" <<'BUILD'
set -eu
headers=/usr/src/linux-headers-$1
dpkg-deb -x /opt/zfs-dkms_*.deb /source
rm /opt/zfs-dkms_*.deb
for package in /opt/*.deb; do
	dpkg-deb -x "$package" /out
done
# Debug information and BTF take much of the time, also for the hundreds of test modules of configure. Only make reads
# auto.conf, so the layout of the kernel's structures stays the same.
sed -i /CONFIG_DEBUG_INFO/d "$headers/include/config/auto.conf"
cd /source/usr/src/zfs-*
echo 'ccflags-y += -O1' >>module/Kbuild.in # it compiles faster
./configure --quiet --disable-dependency-tracking --with-config=kernel \
	--with-linux="/usr/src/linux-headers-${1%-amd64}-common" --with-linux-obj="$headers"
make -s -j "$(nproc)" -C module
install -D -t /out/opt/zfs module/spl.ko module/zfs.ko
tar -c -C /out -f /zfs.tar opt/zfs usr/bin usr/sbin usr/lib/x86_64-linux-gnu
BUILD
chroot "$root" sh /build.sh "$kernel"
mv "$root/zfs.tar" "$dir/$kernel.tar"
rm -rf --one-file-system "$root"
