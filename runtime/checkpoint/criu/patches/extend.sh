#!/bin/sh
# Adds the extensions in this directory to an unchanged copy of CRIU's source:
#
#   extend.sh SOURCE
#
#   NN-NAME[-PURPOSE].patch    changes its files for one purpose. The header gives the reason.
#   vz-*.c                     is compiled into CRIU
#   vz-*.h                     declares the functions of such a file
#
# The patches are applied in the order of their numbers, and their context must match exactly. So a patch either fits
# another release of CRIU or fails.
#
# To add a patch, take a free number:
#
#   01-49    a plain fix, which helps any user of CRIU. It uses no vz-* file and no vz_ name, and applies alone.
#   50-99    an extension, which works together with the agent.
#
# Run this script on a copy of the source, change that in CRIU's own style, and save the output of "diff -up" with the
# prefixes a/ and b/. Remove the code that the change replaces. Never change a line that another patch has added; edit
# that patch instead. The header has a subject, the reason, the licence, and these fields:
#
#   Test: ./PACKAGE TestNAME    the test that fails without the patch
#   Files: vz-FILE...           the vz-* files that belong to it, if any
#   Needs: NAME-PURPOSE...      the earlier patches whose code it uses, if any
#   Only: HOSTS                 "Linux X.Y" or "cgroup v2", if the test fails only there
#
# docs/internals/criu-fork.md has the details. "go test ./runtime/checkpoint/criu -run Patch" checks the rules.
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
