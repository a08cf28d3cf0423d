#!/bin/sh
# programs.sh [PROGRAM...] builds the pinned criu, runc and restic, or only the named ones, unless the cache has them:
#
#   CACHE/bin/criu, CACHE/bin/runc, CACHE/bin/restic
#   CACHE/criu-source.tar.xz          what CRIU was built from, which packages carry as the GPL requires
#   CACHE/restic.module               the Go module that restic was built from, as PATH@VERSION
#
# `programs.sh none` only installs the build tools.
#
#   VZCLUSTER_CACHE   the cache, if it is not /var/cache/vzcluster
#   CRIU_ARCHIVE      a file with CRIU's source archive (.tar.xz or .tar.gz), to use instead of a download
#   GO                the go command
#
# CRIU and runc are linked dynamically, so they run on this Debian release and later ones. The agent preloads a library
# into CRIU, which rules out static linking.
set -eu
umask 022
export LC_ALL=C

CRIU_VERSION=4.2.1
# The checksum is that of the uncompressed archive, because Debian and the CRIU project compress it differently.
CRIU_SHA256=335bf0a7b7333061e523b50d810ef0a63d314721a41a364a3d2a5450f2e78b45

# CRIU forks about a dozen times during the downtime, and every library makes each fork slower. PKG_CONFIG=false hides
# the optional libraries, such as gnutls and nftables, and the failing feature test hides libbsd. The agent needs none
# of them. PLUGINDIR keeps out the plugins of another CRIU installation.
CRIU_OPTIONS='WERROR=0 PKG_CONFIG=false FEATURE_TEST_LIBBSD_DEV=none PLUGINDIR=/usr/libexec/vzcluster/criu-plugins'
CRIU_CFLAGS='-g0 -I/usr/include/libnl3 -Wl,-z,now'

PACKAGES='gcc make patch libc6-dev pkg-config xz-utils ca-certificates dpkg-dev libseccomp-dev libcap-dev libnet1-dev
libnl-3-dev libprotobuf-c-dev libprotobuf-dev protobuf-c-compiler protobuf-compiler uuid-dev'

# Debian's restic is too old. The checksum is that of its Go module, whose own go.sum pins the libraries. They stay out
# of the go.mod of vzcluster.
RESTIC=github.com/restic/restic
RESTIC_VERSION=v0.19.1
RESTIC_SUM=h1:LQKkar5/gYxay1OCokAWPBNiLr1lTpt4fhdM4GWqSlY=

# The compiler's options are those of the Makefile, so the builds share their packages.
GO_OPTIONS='-trimpath -buildvcs=false -gcflags=all=-dwarf=false -ldflags=-w'

RUNC=github.com/opencontainers/runc
CACHE=${VZCLUSTER_CACHE:-/var/cache/vzcluster}
GO=${GO:-go}
wanted=${*:-criu runc restic}
checkout=$(cd "$(dirname "$0")/../../.." && pwd)
extensions=$checkout/runtime/checkpoint/criu/patches

say() { printf 'setup: %s\n' "$*"; }
die() { say "$*" >&2; exit 1; }
setup() { sh "$checkout/cmd/vzcluster/setup.sh" "$@"; }

# unpack ARCHIVE: decompresses it to $work/criu.tar, and fails unless that has the pinned checksum.
unpack() {
	{ xz -dc "$1" || gzip -dc "$1"; } >"$work/criu.tar" 2>/dev/null || :
	[ "$(sha256sum <"$work/criu.tar")" = "$CRIU_SHA256  -" ]
}

fetch_criu() {
	if [ -n "${CRIU_ARCHIVE:-}" ]; then
		unpack "$CRIU_ARCHIVE" ||
			die "$CRIU_ARCHIVE is not the source archive of CRIU $CRIU_VERSION: its checksum differs"
		return
	fi
	! unpack "$CACHE/criu-source.tar.xz" || return 0
	# shellcheck disable=SC2016
	mirror=$(apt-get indextargets --format '$(REPO_URI)' 2>/dev/null | grep -E '/debian/?$' | head -n 1) || :
	for url in ${mirror:+"${mirror%/}/pool/main/c/criu/criu_$CRIU_VERSION.orig.tar.xz"} \
		"https://github.com/checkpoint-restore/criu/archive/refs/tags/v$CRIU_VERSION.tar.gz"; do
		rm -f "$work/download"
		# apt's downloader uses the proxy and the credentials that apt is configured with.
		if ! /usr/lib/apt/apt-helper -qq -o APT::Sandbox::User="$(id -un)" download-file "$url" "$work/download"; then
			say "cannot download $url" >&2
		elif unpack "$work/download"; then
			return
		else
			say "ignoring $url: its checksum differs" >&2
		fi
	done
	die "cannot get the source of CRIU $CRIU_VERSION; download its archive and set CRIU_ARCHIVE to the file"
}

build_criu() {
	fetch_criu
	tar -x --no-same-owner -f "$work/criu.tar" -C "$work"
	source=$work/criu-$CRIU_VERSION
	sh "$extensions/extend.sh" "$source"
	# GMONLDOPT is otherwise empty, and appears only in the link of criu itself.
	# CRIU tags its cache of kernel features, /run/criu.kdat, with SOURCE_DATE_EPOCH. That must differ between versions.
	# shellcheck disable=SC2086
	MAKEFLAGS='' SOURCE_DATE_EPOCH=$(stat -c %Y "$source/Makefile") \
		make -C "$source" -j "$(nproc)" criu $CRIU_OPTIONS USERCFLAGS="$CRIU_CFLAGS" \
		GMONLDOPT='-Wl,--wrap=exit' >"$work/log" 2>&1 ||
		{ tail -n 20 "$work/log" >&2; die "failed to build CRIU; see above"; }
	xz -1 "$work/criu.tar"
	mv "$work/criu.tar.xz" "$CACHE/criu-source.tar.xz"
	mv "$source/criu/criu" "$work/criu"
}

# Debian's runc lacks the fixes for the container escapes of 2025. go.sum pins the checksum of this one.
build_runc() {
	CGO_ENABLED=1 GOFLAGS=$GO_OPTIONS "$GO" -C "$checkout" build -tags seccomp,urfave_cli_no_docs \
		-o "$work/runc" $RUNC || die "failed to build runc; see above"
}

build_restic() {
	module=$("$GO" -C "$work" mod download -json $RESTIC@$RESTIC_VERSION) || die "failed to download restic: $module"
	echo "$module" | grep -qF "\"Sum\": \"$RESTIC_SUM\"" ||
		die "the Go module of restic $RESTIC_VERSION has the wrong checksum"
	source=$work/restic-source
	cp -R --no-preserve=mode "$(echo "$module" | sed -n 's/^.*"Dir": "\(.*\)",$/\1/p')" "$source"
	# No backup target uses these services, and their libraries would be most of the build.
	sed -i -E '/\b(azure|b2|gs|swift)\b/d' "$source/internal/backend/all/all.go"
	CGO_ENABLED=0 GOFLAGS=$GO_OPTIONS "$GO" -C "$source" build -o "$work/restic" ./cmd/restic ||
		die "failed to build restic; see above"
	echo $RESTIC@$RESTIC_VERSION >"$CACHE/restic.module"
}

# ensure PROGRAM VERSION [OPTIONS]: builds a wanted program unless the cache has it with this version and these options.
ensure() {
	case " $wanted " in *" $1 "*) ;; *) return 0 ;; esac
	stamp=$2${3:+ $3}
	[ ! -x "$CACHE/bin/$1" ] || [ "$(cat "$CACHE/$1.version" 2>/dev/null)" != "$stamp" ] || return 0
	setup step "building $1 $2" sh "$0" --build "$1" "$work"
	mv -f "$work/$1" "$CACHE/bin/$1" # a rename does not disturb a running copy
	echo "$stamp" >"$CACHE/$1.version"
	say "installed $CACHE/bin/$1"
}

if [ "${1-}" = --build ]; then # a step runs in another process
	work=$3
	"build_$2"
	exit
fi

# shellcheck disable=SC2086
setup packages $PACKAGES
mkdir -p "$CACHE/bin"
exec 9<"$CACHE"
flock 9
: >>"$CACHE/.vzcluster-cache" # lets `setup.sh remove` delete the directory
work=$(mktemp -d "$CACHE/build.XXXXXX")
trap 'rm -rf "$work"' EXIT
trap 'exit 1' INT TERM
runc_version=$("$GO" -C "$checkout" list -m -f '{{.Version}}' $RUNC)
ensure criu "$CRIU_VERSION" "$CRIU_OPTIONS $CRIU_CFLAGS $(cd "$extensions" && sha256sum -- * | sha256sum)"
ensure runc "$runc_version"
ensure restic "$RESTIC_VERSION"
