#!/bin/sh
# Makes a directory with .deb packages a signed apt repository, and writes signed checksums of all its files.
#
#   repository.sh DIR
#   repository.sh --check    only checks KEY and PREVIOUS
#
#   KEY         the fingerprint or name of the GnuPG key that signs; GNUPGHOME selects the keyring
#   PREVIOUS    the directory of the previous release. Its packages stay in the repository, so that a host can go back.
#   URL         the address from which hosts will download DIR; by default that of the project's latest release
#
# The repository is flat: it has no subdirectories, so the files of a release on GitHub can serve as one.
set -eu
umask 022
export LC_ALL=C

die() { echo "repository: $*" >&2; exit 1; }

checkout=$(cd "$(dirname "$0")/../../.." && pwd)
url=${URL:-https://$(sed -n 's/^module //p' "$checkout/go.mod")/releases/latest/download}
date=${SOURCE_DATE_EPOCH:-$(git -C "$checkout" log -1 --format=%ct)}
previous=${PREVIOUS:+$(realpath -m "$PREVIOUS")}

work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
trap 'exit 1' INT TERM

sign() { gpg --quiet --yes --local-user "$KEY" --digest-algo SHA512 --armor "$@"; }

check_key() {
	[ "$(gpg --list-secret-keys --with-colons -- "${KEY:-}" 2>/dev/null | grep -c ^sec:)" = 1 ] && [ -n "${KEY:-}" ] ||
		die "KEY='${KEY:-}' does not name exactly one secret key; choose one from 'gpg --list-secret-keys'"
	# A name can match public keys of other people too, and hosts must not trust those.
	KEY=$(gpg --list-secret-keys --with-colons -- "$KEY" | awk -F : '$1 == "fpr" { print $10; exit }')
	sign --detach-sign </dev/null >/dev/null || die "failed to sign with the key $KEY; see above"
	gpg --export "$KEY" >"$work/key.gpg"
}

# The new signature covers the earlier packages, so they must be the ones that the key has signed before.
check_previous() {
	gpgv --keyring "$work/key.gpg" "$previous/SHA256SUMS.asc" "$previous/SHA256SUMS" 2>"$work/log" ||
		die "$previous is not a release that the key $KEY has signed; download it again: $(cat "$work/log")"
	grep -E '  (Release|.*\.deb)$' "$previous/SHA256SUMS" >"$work/previous"
	(cd "$previous" && sha256sum --quiet --check "$work/previous" >&2) ||
		die "files in $previous are missing or damaged; download them again"
	# apt silently ignores an index that is older than the one it has.
	[ "$date" -ge "$(date -d "$(sed -n 's/^Date: //p' "$previous/Release")" +%s)" ] ||
		die "the release in $previous is newer than this commit; build from a later commit"
}

keep_previous() {
	sed -n 's/^[0-9a-f]*  \(.*\.deb\)$/\1/p' "$work/previous" | while read -r name; do
		if [ ! -e "$name" ]; then
			cp "$previous/$name" .
		elif ! cmp -s "$name" "$previous/$name"; then
			die "$name was released before with other contents; choose a new version"
		fi
	done
}

check_key
[ -z "$previous" ] || check_previous
[ "$1" != --check ] || exit 0

cd "$1"
[ -z "$previous" ] || keep_previous
rm -f Packages Release InRelease SHA256SUMS SHA256SUMS.asc vzcluster.asc vzcluster.sources
apt-ftparchive packages . >"$work/Packages"
[ -s "$work/Packages" ] || die "$1 has no package"
sed 's|^Filename: \./|Filename: |' "$work/Packages" >Packages
apt-ftparchive -o APT::FTPArchive::Release::Origin=vzcluster -o APT::FTPArchive::Release::Label=vzcluster \
	-o APT::FTPArchive::Release::Date="$(date -u -R -d "@$date")" release . >"$work/Release"
mv "$work/Release" .
sha256sum -- * >"$work/SHA256SUMS"
mv "$work/SHA256SUMS" .

# Only the following files depend on the key.
sign --clearsign --output InRelease Release
sign --detach-sign --output SHA256SUMS.asc SHA256SUMS
gpg --armor --export-options export-minimal --export "$KEY" >vzcluster.asc
{
	printf '%s\n' 'Types: deb' "URIs: $url" 'Suites: ./' 'Signed-By:'
	sed -e 's/^$/./' -e 's/^/ /' vzcluster.asc
} >vzcluster.sources
