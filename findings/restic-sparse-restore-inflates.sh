#!/bin/sh
# restic 0.19.1: "restore --sparse" leaves out only the zeros at the start of a chunk. A file with scattered blocks comes
# back about a hundred times as large, so it may not fit on a disk of the size that it came from. A file of written zeros
# loses all its space instead.
#
# Observed output (KiB on disk; the restored size of "scattered" varies slightly):
#   scattered: 404 before, 50796 after
#   zeros: 4096 before, 0 after
#
# Needs Go, and an ext4 file system for temporary files.
set -eu
tmp=$(mktemp -d)
trap 'rm -rf "$tmp"' EXIT
cd "$tmp"
CGO_ENABLED=0 GOBIN=$tmp go install -trimpath -tags disable_grpc_modules github.com/restic/restic/cmd/restic@v0.19.1
export RESTIC_REPOSITORY="$tmp/repository" RESTIC_PASSWORD=password
restic() { "$tmp/restic" --quiet --no-cache "$@"; }
restic init >/dev/null
mkdir files

for i in $(seq 100); do
	dd if=/dev/urandom of=files/scattered bs=4k count=1 seek=$((i * 256)) status=none
done
head -c 4M /dev/zero >files/zeros
restic backup files
restic restore latest --sparse --target restored
size() { sync "$1" && du -k "$1" | cut -f 1; }
for name in scattered zeros; do
	echo "$name: $(size files/$name) before, $(size restored/files/$name) after"
done
[ "$(size restored/files/scattered)" -gt $((50 * $(size files/scattered))) ] && [ "$(size restored/files/zeros)" = 0 ]
