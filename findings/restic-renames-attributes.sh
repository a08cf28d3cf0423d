#!/bin/sh
# restic 0.19.1: the name of an extended attribute that is not UTF-8 comes back with U+FFFD in place of each invalid
# byte. Two such attributes become one, so a value is lost. Backup and restore exit with 0 and print no warning. File
# names and link targets with the same bytes are restored exactly.
#
# Observed output:
#   before: user.%FE=one user.%FF=two
#   after:  user.%EF%BF%BD=two
#
# Needs Go, python3, and an ext4 file system for temporary files.
set -eu
tmp=$(mktemp -d)
trap 'rm -rf "$tmp"' EXIT
cd "$tmp"
CGO_ENABLED=0 GOBIN=$tmp go install -trimpath -tags disable_grpc_modules github.com/restic/restic/cmd/restic@v0.19.1
export RESTIC_REPOSITORY="$tmp/repository" RESTIC_PASSWORD=password
restic() { "$tmp/restic" --quiet --no-cache "$@"; }
restic init >/dev/null
mkdir files

touch files/file
python3 -c "import os; os.setxattr(b'files/file', b'user.\xfe', b'one'); os.setxattr(b'files/file', b'user.\xff', b'two')"
cat >show.py <<PY
import os, sys, urllib.parse
names = sorted(map(os.fsencode, os.listxattr(sys.argv[1])))
print(*(urllib.parse.quote(n) + "=" + os.getxattr(sys.argv[1], n).decode() for n in names))
PY
restic backup files
restic restore latest --target restored
before=$(python3 show.py files/file) after=$(python3 show.py restored/files/file)
printf "before: %s\nafter:  %s\n" "$before" "$after"
[ "$before" = "user.%FE=one user.%FF=two" ] && [ "$after" = "user.%EF%BF%BD=two" ]
