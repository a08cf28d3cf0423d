#!/bin/sh
# Copies the licence files of Go, of vzcluster and of other software to DIR/NAME. DIR is an absolute path.
#
#   licenses.sh DIR <LIST
#
# Each line of the list is "NAME DIRECTORY". The script fails if a directory has no licence file.
set -eu
GO=${GO:-go}
cd "$(dirname "$0")/../../.."

{
	cat
	echo "vzcluster $PWD"
	# Some distributions of Go keep its licence elsewhere.
	for dir in "$("$GO" env GOROOT)" "$("$GO" list -m -f '{{.Dir}}' golang.org/x/sys)"; do
		[ ! -f "$dir/LICENSE" ] || { echo "go $dir" && break; }
	done
} | sort -u | while read -r name dir; do
	[ -n "$name" ] || continue
	mkdir -p "$1/$name"
	find "$dir/" -maxdepth 1 -type f \( -iname 'licen[cs]e*' -o -iname 'copying*' -o -iname 'notice*' \) ! -name '*.go' \
		-exec install -m 644 -t "$1/$name" {} +
	[ -n "$(ls "$1/$name")" ] || { echo "licenses: found no licence of $name in $dir" >&2; exit 1; }
done
