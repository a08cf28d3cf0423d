#!/bin/sh
# Writes the .deb package, a tar archive for /usr/local, and SHA256SUMS. It needs no root.
#
#   package.sh BINARY VERSION DIR
#
# It takes CRIU, runc and restic from the cache; see programs.sh. It replaces the packages that DIR holds.
#
#   XZ_LEVEL    the compression level, 6 by default
#   DEBEMAIL    the package's maintainer, as "NAME <ADDRESS>"; by default the committer of the checkout's last commit
set -eu
umask 022
export LC_ALL=C

binary=$(realpath "$1") version=$2
mkdir -p "$3"
out=$(realpath "$3")
here=$(cd "$(dirname "$0")" && pwd)
cache=${VZCLUSTER_CACHE:-/var/cache/vzcluster}
GO=${GO:-go}
cd "$here/../../.."

arch=$(dpkg --print-architecture)
maintainer=${DEBEMAIL:-$(git log -1 --format='%cn <%ce>' 2>/dev/null || echo 'root <root@localhost>')}
SOURCE_DATE_EPOCH=${SOURCE_DATE_EPOCH:-$(git log -1 --format=%ct 2>/dev/null || date +%s)}
export SOURCE_DATE_EPOCH

work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
trap 'exit 1' INT TERM
root=$work/debian/vzcluster
usr=$root/usr
doc=$usr/share/doc/vzcluster

# put FILE PATH: installs a file, or standard input for "-", at a path below /usr.
put() {
	mkdir -p "$(dirname "$usr/$2")"
	cat "$1" >"$usr/$2"
}

add_programs() {
	install -D -s -t "$usr/bin" "$binary"
	install -D -s -t "$usr/libexec/vzcluster" "$cache/bin/criu" "$cache/bin/runc" "$cache/bin/restic"
	for tool in vzctl vzlist vzmigrate; do
		ln -s vzcluster "$usr/bin/$tool"
	done
}

add_system_files() {
	put runtime/host/units/vzcluster.service lib/systemd/system/vzcluster.service
	put runtime/host/units/vzcluster-shutdown.service lib/systemd/system/vzcluster-shutdown.service
	put runtime/host/units/sysctl.conf lib/sysctl.d/10-vzcluster.conf
	put "$here/modules.conf" lib/modules-load.d/vzcluster.conf
	put "$here/sysusers.conf" lib/sysusers.d/vzcluster.conf
	put agent/metrics/alerts.yaml share/vzcluster/alerts.yaml
	put "$here/ansible_connection.py" share/ansible/plugins/connection/vzcluster.py
}

add_help() {
	for entry in bash:bash-completion/completions/vzcluster zsh:zsh/vendor-completions/_vzcluster \
		fish:fish/vendor_completions.d/vzcluster.fish; do
		"$binary" completion "${entry%%:*}" >"$work/completion"
		put "$work/completion" "share/${entry#*:}"
	done
	mkdir -p "$usr/share/man/man1"
	"$binary" docs man "$usr/share/man/man1" >/dev/null
	gzip -9n "$usr/share/man/man1"/*
	gzip -9n <CHANGELOG.md | put - share/doc/vzcluster/NEWS.gz
	printf 'vzcluster (%s) unstable; urgency=medium\n\n  * See NEWS.gz.\n\n -- %s  %s\n' \
		"$version" "$maintainer" "$(date -u -R -d "@$SOURCE_DATE_EPOCH")" | gzip -9n |
		put - share/doc/vzcluster/changelog.gz
}

add_licenses() {
	restic=$(cat "$cache/restic.module")
	restic_dir=$("$GO" -C "$work" mod download -json "$restic" | sed -n 's/^.*"Dir": "\(.*\)",$/\1/p')
	modules='{{with .Module}}{{if not .Main}}{{.Path}}@{{.Version}} {{.Dir}}{{end}}{{end}}'
	put "$here/copyright" share/doc/vzcluster/copyright
	install -D -m 644 -t "$doc/source" "$cache/criu-source.tar.xz" "$here/programs.sh"
	install -D -m 644 -t "$doc/source/criu" runtime/checkpoint/criu/patches/*
	tar -x -f "$cache/criu-source.tar.xz" -C "$work" --strip-components=1 \
		--wildcards --no-wildcards-match-slash '*/COPYING'
	{
		echo "criu $work"
		CGO_ENABLED=1 "$GO" list -buildvcs=false -deps -tags seccomp,urfave_cli_no_docs -f "$modules" \
			./cmd/vzcluster github.com/opencontainers/runc
		echo "$restic $restic_dir"
		CGO_ENABLED=0 "$GO" -C "$restic_dir" list -buildvcs=false -deps -tags disable_grpc_modules \
			-f "$modules" ./cmd/restic
	} >"$work/libraries"
	put agent/server/dashboard/dist/licenses.txt share/doc/vzcluster/licenses/dashboard.txt
	sh "$here/licenses.sh" "$doc/licenses" <"$work/libraries"
}

write_deb() {
	mkdir "$root/DEBIAN"
	install -t "$root/DEBIAN" "$here/postinst" "$here/prerm" "$here/postrm"
	level=$("$binary" version -o json | sed -n 's/.*"level": *\([0-9][0-9]*\).*/\1/p')
	sed "s|@LEVEL@|${level:?}|" "$here/preinst" >"$root/DEBIAN/preinst"
	chmod 755 "$root/DEBIAN/preinst"
	printf 'Source: vzcluster\n' >"$work/debian/control" # dpkg-shlibdeps needs one
	libraries=$(cd "$work" &&
		dpkg-shlibdeps --warnings=0 -O "$usr/libexec/vzcluster/criu" "$usr/libexec/vzcluster/runc")
	# du would add the sizes of directories, which differ between file systems.
	size=$(find "$usr" -printf '%y %s\n' | awk '{ kib += $1 == "f" ? int(($2 + 1023) / 1024) : 1 } END { print kib }')
	sed -e "s|@VERSION@|$version|" -e "s|@ARCH@|$arch|" -e "s|@SIZE@|$size|" \
		-e "s|@MAINTAINER@|$(printf %s "$maintainer" | sed 's/[&|\\]/\\&/g')|" -e "s|@LIBRARIES@|${libraries#*=}|" \
		"$here/control" >"$root/DEBIAN/control"
	(cd "$root" && find usr -type f -print0 | sort -z | xargs -0 md5sum) >"$root/DEBIAN/md5sums"
	dpkg-deb --root-owner-group -Zxz -z "${XZ_LEVEL:-6}" \
		--build "$root" "$work/out/vzcluster_${version}_$arch.deb" >/dev/null
}

# The archive has no entries for directories, so unpacking it keeps the owners, modes and links in /usr/local.
write_tar() {
	sed -i 's|/usr/bin/vzcluster|/usr/local/bin/vzcluster|' "$usr/lib/systemd/system"/*
	mv "$usr/share/zsh/vendor-completions" "$usr/share/zsh/site-functions"
	(cd "$usr" && find -- * ! -type d | sort) |
		tar -c -C "$usr" -T - --owner=0 --group=0 --numeric-owner --mtime="@$SOURCE_DATE_EPOCH" \
			-I "xz -T0 -${XZ_LEVEL:-6}" -f "$work/out/vzcluster_${version}_linux_$arch.tar.xz"
}

mkdir -p "$work/out" "$usr"
add_programs
add_system_files
add_help
add_licenses
write_deb
write_tar
(cd "$work/out" && sha256sum vzcluster_* >SHA256SUMS)
rm -f "$out"/vzcluster_*.deb "$out"/vzcluster_*.tar.xz
mv "$work/out"/* "$out"
printf '%s\n' "$out"/vzcluster_* "$out/SHA256SUMS"
