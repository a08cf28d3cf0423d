#!/bin/sh
# restic 0.19.1: a modification time after the year 2262 is stored and listed correctly, but restored as a time long in
# the past, without a warning. The restore converts it to 64-bit nanoseconds. ext4 holds times until 2446, and raises the
# wrapped value, in 1715, to its own minimum.
#
# Observed output:
#   file:     2300-01-01
#   listed:   2300-01-01
#   restored: 1901-12-13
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

export TZ=UTC
touch -d 2300-01-01 files/file
restic backup files
restic restore latest --target restored
listed=$(restic ls --long latest | awk "/files.file/ { print \$5 }") restored=$(date -r restored/files/file +%F)
printf "file:     %s\nlisted:   %s\nrestored: %s\n" "$(date -r files/file +%F)" "$listed" "$restored"
[ "$listed" = 2300-01-01 ] && [ "$restored" = 1901-12-13 ]
