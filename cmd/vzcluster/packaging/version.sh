#!/bin/sh
# Prints the version of the checkout in the working directory, in a form that dpkg sorts upward from commit to commit:
#
#   0.1.0~800.g1a2b3c4d  800 commits without any tag, if the newest version in CHANGELOG.md is 0.1.0
#   0.1.0, 0.2.0~rc1     at the tag v0.1.0 or v0.2.0-rc1
#   0.1.0+7.g1a2b3c4d    seven commits later
#   0.1.0                outside a git repository, as in a source archive
#
# Uncommitted changes append "+dirty".
#
# With --release, a commit without a tag gets the newest version in CHANGELOG.md, unless that version has a tag already.
# So a release can be built and tried before it is tagged.
set -eu

newest=$(sed -n 's/^## \([0-9][0-9.]*\).*/\1/p' CHANGELOG.md | head -n 1)
[ -n "$newest" ] || { echo "version: CHANGELOG.md has no heading such as '## 1.2.0'; add one" >&2; exit 1; }
if ! commit=$(git rev-parse --short=8 HEAD 2>/dev/null); then
	echo "$newest"
	exit
fi
if tag=$(git describe --tags --abbrev=0 --match 'v[0-9]*' 2>/dev/null); then
	version=$(echo "${tag#v}" | tr - '~')
	count=$(git rev-list --count "$tag..HEAD")
	[ "$count" = 0 ] || version=$version+$count.g$commit
else
	count=$(git rev-list --count HEAD)
	version=$newest~$count.g$commit
fi
if [ "${1:-}" = --release ] && [ "$count" != 0 ] && [ -z "$(git tag --list "v$newest")" ]; then
	version=$newest
fi
[ -z "$(git status --porcelain --untracked-files=no)" ] || version=$version+dirty
echo "$version"
