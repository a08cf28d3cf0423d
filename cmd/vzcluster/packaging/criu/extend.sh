#!/bin/sh
# Adds the extensions in this directory to the source of CRIU:
#
#   extend.sh SOURCE [ORIGINAL]
#
#   vz-*.c     is compiled into CRIU
#   vz-*.h     can be included from any of its files
#   NAME.sed   inserts or replaces lines of its files. A line "#file PATH" names the file that the next commands edit.
#              Addresses are line numbers of the unchanged file, which the checksum in programs.sh pins.
#
# CRIU then reports each NAME in the name field of its version. Give an extension a new name when an agent could not
# use its earlier form.
#
# To work on an extension, give an unchanged copy of the source as ORIGINAL. The script can then be repeated, and writes
# only the files that change.
set -eu
export LC_ALL=C
here=$(cd "$(dirname "$0")" && pwd)
source=$1
original=${2:-$1}
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT

put() { cmp -s "$1" "$source/$2" || cat "$1" >"$source/$2"; }

names='' objects=''
: >"$work/all"
for file in "$here"/*; do
	name=${file##*/}
	case $name in
	vz-*.c) put "$file" "criu/$name" && objects="$objects ${name%.c}.o" ;;
	vz-*.h) put "$file" "criu/include/$name" ;;
	*.sed) cat "$file" >>"$work/all" && names="$names ${name%.sed}" ;;
	esac
done
cat >>"$work/all" <<END
#file criu/Makefile.crtools
\$a obj-y +=$objects
#file criu/cr-service.c
1i #define CRIU_VERSION_NAME "vzcluster$names"
END

sed -n 's/^#file //p' "$work/all" | sort -u | while read -r path; do
	awk -v path="$path" '$1 == "#file" { mine = $2 == path } mine' "$work/all" >"$work/script"
	sed -f "$work/script" "$original/$path" >"$work/edited"
	put "$work/edited" "$path"
done
