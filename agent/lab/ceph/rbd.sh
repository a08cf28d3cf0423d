#!/bin/bash
# The rbd of a lab host. The hosts of a lab share one kernel, which may also lack the RBD client. So a mapping here is a
# loop device on a file that qemu-storage-daemon exports with FUSE. Everything else goes to the real program.
set -eu
mapped=/run/rbd # has the files NAME.file, NAME.device and NAME.pids for each mapping
real() { PATH=/usr/bin:/bin command rbd "$@"; }
user=$2 image=${*: -1}
name=${image#*/}

map() {
	real --id "$user" info "$image" >/dev/null
	unshare --mount --propagation private "$0" --id "$user" device serve "$image"
}

# serve runs in a mount namespace without the host's disks. At a power cut, the last process of the host's namespace
# unmounts those, and the daemon would wait for its own answer.
serve() {
	umount --lazy /var/lib/vzcluster
	mkdir -p $mapped
	local file=$mapped/$name.file
	: >"$file"
	local disk="pool=${image%/*},image=$name,user=$user,conf=$CEPH_CONF"
	setsid qemu-storage-daemon --blockdev "driver=rbd,node-name=n,$disk,cache.direct=on,discard=unmap" \
		--export "type=fuse,id=e,node-name=n,mountpoint=$file,writable=on" </dev/null >/dev/null 2>&1 &
	local daemon=$!
	until [ -s "$file" ]; do kill -0 $daemon; sleep 0.02; done
	local device=$(losetup --find --show "$file")
	exec 9<"$device"
	setsid sleep infinity </dev/null >/dev/null 2>&1 &
	losetup --detach "$device" # takes effect when the sleep ends, also at a power cut
	echo "$! $daemon" >"$mapped/$name.pids"
	echo "$device" | tee "$mapped/$name.device"
}

unmap() {
	local record=$(grep -lx "$image" $mapped/*.device) holder daemon
	local base=${record%.device}
	read -r holder daemon <"$base.pids"
	[ -z "$(grep -lx "$image" /sys/block/loop*/loop/backing_file 2>/dev/null)" ] || exit 16 # EBUSY
	kill "$holder" "$daemon" 2>/dev/null || true
	timeout 10 tail --pid="$daemon" --sleep-interval=0.02 -f /dev/null || kill -9 "$daemon"
	rm "$record" "$base.pids" "$base.file"
}

list() {
	local separator= record
	printf '['
	for record in $mapped/*.device; do
		[ -s "$record" ] || continue
		printf '%s{"pool":"rbd","name":"%s","snap":"-","device":"%s"}' "$separator" "$(basename "$record" .device)" \
			"$(cat "$record")"
		separator=,
	done
	echo ']'
}

# resize: the export of a mapped image learns of no other size than one that it has set.
resize() {
	local holder daemon
	read -r holder daemon <"$mapped/$name.pids"
	truncate --size "${*: -2:1}" "/proc/$daemon/root$mapped/$name.file"
	losetup --set-capacity "$(cat "$mapped/$name.device")"
}

case "${3:-} ${4:-}" in
"device map" | "device serve" | "device unmap" | "device list") "$4" ;;
"resize "*) if [ -e "$mapped/$name.device" ]; then resize "$@"; else real "$@"; fi ;;
*) real "$@" ;;
esac
