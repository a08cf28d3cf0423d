# Functions that make ploop images with fdisk, mke2fs and QEMU. A test sources this file in an empty directory.
# CLUSTER (bytes), VERSION (1 or 2) and SECTOR (bytes) choose the format.
PATH=$PATH:/usr/sbin:/sbin
TOP=5fbaabe3-6958-40ff-92a7-860e329aab41
NONE=00000000-0000-0000-0000-000000000000

# disk DIR RAW [MIB]: a disk whose only partition starts at 1 MiB and holds the files of DIR.
disk() {
	truncate -s "${3:-12}M" "$2"
	printf 'g\nn\n1\n%s\n\nw\n' $((1048576 / ${SECTOR:-512})) | fdisk -b "${SECTOR:-512}" "$2" >/dev/null 2>&1
	mke2fs -q -t ext4 -b 4096 -E offset=1048576,nodiscard -d "$1" "$2" $((${3:-12} - 2))M
}

# edit RAW COMMAND...: runs commands of debugfs on a disk.
edit() {
	local raw=$1
	shift
	printf '%s\n' "$@" | debugfs -w -f - "$raw?offset=1048576" >/dev/null 2>&1
}

# patch FILE OFFSET BYTES: overwrites a part of a file with the output of printf.
patch() { printf "$3" | dd of="$1" bs=1 seek="$2" conv=notrunc status=none; }

# image RAW IMAGE [OLDER_RAW]: an expanded image with the clusters that differ from an older state, or from zeros.
image() {
	local cluster=${CLUSTER:-1048576} size n
	size=$(stat -c %s "$1")
	qemu-img create -q -f parallels -o cluster_size="$cluster" "$2" "$size"
	[ "${VERSION:-2}" = 2 ] || patch "$2" 0 WithoutFreeSpace # QEMU writes to version 1, but does not create it
	if [ -z "${3-}" ]; then
		qemu-img convert -n --target-is-zero -f raw -O parallels "$1" "$2"
		return
	fi
	cp "$3" older.raw
	truncate -s "$size" older.raw
	for n in $(cmp -l "$1" older.raw | awk -v c="$cluster" '!seen[n = int(($1 - 1) / c)]++ { print n }' | sort -rn); do
		dd if="$1" of="cluster.$n" bs="$cluster" skip="$n" count=1 status=none
		echo "write -q -s cluster.$n $((n * cluster)) $cluster"
	done >writes
	qemu-io -f parallels "$2" <writes >/dev/null
}

# descriptor DIR RAW TYPE GUID:PARENT:FILE...: the descriptor of a disk that has the size of RAW.
descriptor() {
	local dir=$1 sectors=$(($(stat -c %s "$2") / 512)) type=$3 images='' shots='' entry guid parent file
	shift 3
	for entry; do
		IFS=: read -r guid parent file <<<"$entry"
		images+="<Image><GUID>{$guid}</GUID><Type>$type</Type><File>$file</File></Image>"
		shots+="<Shot><GUID>{$guid}</GUID><ParentGUID>{$parent}</ParentGUID></Shot>"
	done
	cat >"$dir/DiskDescriptor.xml" <<-END
		<?xml version="1.0"?>
		<Parallels_disk_image>
		  <Disk_Parameters><Disk_size>$sectors</Disk_size></Disk_Parameters>
		  <StorageData><Storage><Blocksize>$((${CLUSTER:-1048576} / 512))</Blocksize>$images</Storage></StorageData>
		  <Snapshots><TopGUID>{$TOP}</TopGUID>$shots</Snapshots>
		</Parallels_disk_image>
	END
}

# single RAW: the private area "area" with one image.
single() {
	mkdir -p area/root.hdd
	image "$1" area/root.hdd/root.hdd
	descriptor area/root.hdd "$1" Compressed "$TOP:$NONE:root.hdd"
}

# put OLDER_RAW RAW TEXT: a copy of a disk whose file /state holds TEXT.
put() {
	cp "$1" "$2"
	printf %s "$3" >state
	edit "$2" 'rm state' 'write state state'
}

# snapshots DIR [MIB]: the private area "area" with the files of DIR. /state is "base" in the snapshot a, "middle" in
# its child b, "side" in its child c, and "top" in the current state, which is a child of b. With RAW=1, a is raw.
snapshots() {
	local type=Compressed hdd=area/root.hdd
	mkdir -p $hdd
	disk "$1" empty.raw "${2-}"
	put empty.raw a.raw base
	put a.raw b.raw middle
	edit b.raw 'write state since-middle'
	put a.raw c.raw side
	edit c.raw 'write state only-side'
	put b.raw top.raw top
	truncate -s +2M top.raw # the disk has grown
	if [ -n "${RAW-}" ]; then
		type=Plain
		cp a.raw $hdd/root.hdd
	else
		image a.raw $hdd/root.hdd
	fi
	image b.raw "$hdd/root.hdd.{b}" a.raw
	image c.raw "$hdd/root.hdd.{c}" a.raw
	image top.raw $hdd/top b.raw
	descriptor $hdd top.raw $type "b:a:/vz/private/101/root.hdd/root.hdd.{b}" "$TOP:B:top" "a:$NONE:root.hdd" \
		"c:a:root.hdd.{c}"
}
