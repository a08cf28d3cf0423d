#!/bin/sh
# Adds the extensions in this directory to an unchanged copy of CRIU's source:
#
#   extend.sh SOURCE
#
#   vz-*.c                     is compiled into CRIU
#   vz-*.h                     can be included from any of its files
#   NN-NAME[-PURPOSE].patch    changes its files for one purpose. The header gives the reason.
#
# The patches are applied in the order of their numbers, and their context must match exactly. Each hunk has two lines of
# context, or as many as make its place in the file unique. So a patch either fits another release of CRIU or fails.
#
# CRIU then reports each NAME in the name field of its version. Give an extension a new name when an agent could not
# use its earlier form.
#
# The patches quote CRIU, so they have its licence, GPL-2.0-only. The vz-* files may also be used under Apache-2.0.
set -eu
export LC_ALL=C
here=$(cd "$(dirname "$0")" && pwd)
source=$(cd "$1" && pwd)
cd "$here"

for file in *.patch; do
	patch --directory="$source" --strip=1 --fuzz=0 --force --silent --no-backup-if-mismatch <"$file" ||
		{ echo "extend.sh: $file does not apply to $source; update the patch" >&2; exit 1; }
done
cp vz-*.c "$source/criu"
cp vz-*.h "$source/criu/include"

objects=$(printf '%s\n' vz-*.c | sed 's/\.c$/.o/' | xargs)
names=$(basename -s .patch -- *.patch | cut -d - -f 2 | sort -u | xargs)
echo "obj-y += $objects" >>"$source/criu/Makefile.crtools"
sed -i "1i #define CRIU_VERSION_NAME \"vzcluster $names\"" "$source/criu/cr-service.c"
