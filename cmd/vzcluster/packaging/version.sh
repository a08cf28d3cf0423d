#!/bin/sh
# Prints the version of the checkout in the working directory, in a form that dpkg sorts upward from commit to commit:
#
#   1.2.0, 1.2.0~rc1     at the tag v1.2.0 or v1.2.0-rc1
#   1.2.0+7.g1a2b3c4d    seven commits later
#   0.0.0+800.g1a2b3c4d  800 commits without any tag
#   0.0.0                outside a git repository
#
# Uncommitted changes append "+dirty".
set -eu

if ! commit=$(git rev-parse --short=8 HEAD 2>/dev/null); then
	echo 0.0.0
	exit
fi
if tag=$(git describe --tags --abbrev=0 --match 'v[0-9]*' 2>/dev/null); then
	version=$(echo "${tag#v}" | tr - '~')
	count=$(git rev-list --count "$tag..HEAD")
else
	version=0.0.0
	count=$(git rev-list --count HEAD)
fi
[ "$count" = 0 ] || version=$version+$count.g$commit
[ -z "$(git status --porcelain --untracked-files=no)" ] || version=$version+dirty
echo "$version"
