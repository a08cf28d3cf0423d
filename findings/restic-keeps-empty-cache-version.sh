#!/bin/sh
# restic 0.19.1: if the disk of the cache is full when a repository is first used, the file "version" of its cache stays
# empty. Every later command fails on that file, also when there is space again, until someone deletes it.
#
# Observed output:
#   full:    exit 1, unable to open cache: write .../version: no space left on device
#   space:   exit 1, unable to open cache: readVersion: readVersion: strconv.ParseUint: parsing "": invalid syntax
#   deleted: exit 0,
#
# Needs root and Go.
set -eu
[ "${1-}" = unshared ] || exec unshare --mount sh "$0" unshared
tmp=$(mktemp -d)
trap 'cd /; umount "$tmp/cache"; rm -rf "$tmp"' EXIT
cd "$tmp"
mkdir cache
mount -t tmpfs -o size=4k tmpfs cache # restic's tag file takes the only page
CGO_ENABLED=0 GOBIN=$tmp go install -trimpath -tags disable_grpc_modules github.com/restic/restic/cmd/restic@v0.19.1
export RESTIC_REPOSITORY="$tmp/repository" RESTIC_PASSWORD=password RESTIC_CACHE_DIR="$tmp/cache"
./restic --no-cache init >/dev/null

list() {
	code=0
	./restic --quiet snapshots >/dev/null 2>errors || code=$?
	echo "exit $code, $(sed -n '1{s|/.*/version|.../version|;p}' errors)"
}
full=$(list)
mount -o remount,size=16m cache
again=$(list)
rm cache/*/version
without=$(list)
printf 'full:    %s\nspace:   %s\ndeleted: %s\n' "$full" "$again" "$without"
case "$full | $again | $without" in
"exit 1"*"no space left"*"| exit 1"*readVersion*"| exit 0"*) ;;
*) exit 1 ;;
esac
