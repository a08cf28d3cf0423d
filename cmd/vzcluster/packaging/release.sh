#!/bin/sh
# Builds all files of a release from the checkout's last commit, and replaces DIR with them. `make release` runs it.
#
#   release.sh VERSION DIR
#
# repository.sh explains the variables KEY, PREVIOUS and URL.
#
# The same commit, Go version and Debian packages give the same bytes, apart from the signatures. For that, the build
# uses a copy of the commit, and takes no program from the cache, which may be older than the compilers.
set -eu
umask 022
export LC_ALL=C TZ=UTC

PLATFORMS='linux_amd64 linux_arm64 darwin_amd64 darwin_arm64'
MODULES='{{with .Module}}{{if not (or .Main .Replace)}}{{.Path}}@{{.Version}} {{.Dir}}{{end}}{{end}}'

die() { echo "release: $*" >&2; exit 1; }

version=$1 out=$(realpath -m "$2")
here=$(cd "$(dirname "$0")" && pwd)
GO=${GO:-go}
[ -z "${PREVIOUS:-}" ] || PREVIOUS=$(realpath -m "$PREVIOUS")
cd "$here/../../.."

[ -e .git ] || die "$PWD is not a git checkout; clone the repository"
changes=$(git status --porcelain --untracked-files=normal)
[ -z "$changes" ] || die "the checkout has uncommitted changes; commit or remove them:
$changes"
grep -qE "^## ${version%%[~+]*}( |\$)" CHANGELOG.md ||
	die "CHANGELOG.md has no section for the version $version; add one"
[ -n "${KEY:-}" ] || die "no signing key is named; set KEY to a key from 'gpg --list-secret-keys'"

sh "$here/../setup.sh" packages apt-utils gpg gpg-agent gpgv zip
sh "$here/repository.sh" --check
sh "$here/programs.sh" none

SOURCE_DATE_EPOCH=$(git log -1 --format=%ct)
DEBEMAIL=${DEBEMAIL:-$(git log -1 --format='%cn <%ce>')}
export SOURCE_DATE_EPOCH DEBEMAIL
export CGO_ENABLED=0 GOFLAGS='-trimpath -buildvcs=false' GOAMD64=v1 GOARM64=v8.0 GOWORK=off
unset GOOS GOARCH GOEXPERIMENT CC CFLAGS CPPFLAGS LDFLAGS CGO_CFLAGS CGO_CPPFLAGS CGO_LDFLAGS MAKEFLAGS
unset GZIP TAR_OPTIONS XZ_DEFAULTS XZ_OPT ZIP ZIPOPT

work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
trap 'exit 1' INT TERM
mkdir "$work/source" "$work/cache" "$work/out"
git archive -o "$work/source.tar" HEAD
tar -x --no-same-owner --no-same-permissions -f "$work/source.tar" -C "$work/source"
cp "${VZCLUSTER_CACHE:-/var/cache/vzcluster}/criu-source.tar.xz" "$work/cache" 2>/dev/null || : # saves a download
cd "$work/source"

# Terraform and OpenTofu need a semantic version.
semantic=$(echo "$version" | tr '~' -)

# build DIRECTORY FILE VARIABLE=VALUE: builds the command in a directory for $platform. It leaves the program and the
# licences of its libraries in $work/files, and their names in $work/names.
build() {
	rm -rf "$work/files"
	mkdir "$work/files"
	(
		export GOOS="${platform%_*}" GOARCH="${platform#*_}"
		"$GO" -C "$1" build -tags urfave_cli_no_docs -ldflags "-s -w -X $3" -o "$work/files/$2" .
		"$GO" -C "$1" list -tags urfave_cli_no_docs -deps -f "$MODULES" . >"$work/libraries"
	)
	sh cmd/vzcluster/packaging/licenses.sh "$work/files/licenses" <"$work/libraries"
	[ "$2" != vzcluster ] || cp agent/server/dashboard/dist/licenses.txt "$work/files/licenses/dashboard.txt"
	find "$work/files" -exec touch -d "@$SOURCE_DATE_EPOCH" {} +
	find "$work/files" -type f -printf '%P\n' | sort >"$work/names"
}

echo "release: building the package of $version"
VZCLUSTER_CACHE=$work/cache make --silent package VERSION="$version" >"$work/log" || { cat "$work/log" >&2; exit 1; }
mv dist/vzcluster_* "$work/out"

for platform in $PLATFORMS; do
	echo "release: building the client and the provider for $platform"
	build cmd/vzcluster vzcluster "$("$GO" list -m)/cmd/vzcluster/internal/command.version=$version"
	tar -c -C "$work/files" -T "$work/names" --format=gnu --owner=0 --group=0 --numeric-owner -I 'gzip -n' \
		-f "$work/out/vzcluster-client_${version}_$platform.tar.gz"

	provider=terraform-provider-vzcluster
	build cmd/$provider "${provider}_v$semantic" "main.version=$semantic"
	(cd "$work/files" && zip -q -X -@ "$work/out/${provider}_${semantic}_$platform.zip" <"$work/names")
done

sh cmd/vzcluster/packaging/repository.sh "$work/out"
mkdir -p "$(dirname "$out")"
rm -rf "$out"
mv "$work/out" "$out"
printf '%s\n' "$out"/*
