#!/bin/sh
# Prepares a Debian host that does not have the .deb package, and enables what the package leaves optional.
# `vzcluster setup` (this file is embedded in the binary) and `make setup` run it.
#
#   setup.sh install          install the Debian packages, the group and the sysctls that a host needs
#     --post-copy             and the sysctl for post-copy migration to this host
#     --tests                 and the packages for `make test`
#     --machines              and the packages for QEMU machines and all tests
#   setup.sh packages NAME... install only these packages
#   setup.sh remove           undo all of it
#   setup.sh step TITLE CMD   run a long command of make, and say what it does and how long it has run
#
# It is idempotent, asks nothing, and prints one line for each change.
#
#   VZCLUSTER_CACHE     the directory for the notes that `remove` needs, if it is not /var/cache/vzcluster
#   VZCLUSTER_SYSCTLS   the text of runtime/host/units/sysctl.conf, when this script runs outside a checkout
# Lists of packages are split into words on purpose:
# shellcheck disable=SC2046,SC2086
set -eu
umask 022

# step TITLE COMMAND...: prints a line at the start, every 20 seconds, and at the end. The command reads /dev/null,
# because protoc fails in CRIU's build if the standard input is closed.
step() {
	title=$1
	shift
	began=$(date +%s)
	echo "== $title" >&2
	# The pipe carries nothing. Its end stops tick, however the command ends.
	{ failure=$({ { ("$@") </dev/null >&3 3>&- 4>&- || echo $? >&4; } | tick; } 4>&1); } 3>&1
	echo "== $title: $([ -z "$failure" ] && echo 'done' || echo failed) after $(($(date +%s) - began)) s" >&2
	return "${failure:-0}"
}

tick() {
	until timeout --foreground 20 cat 2>/dev/null || [ $? != 124 ]; do
		echo "== $title: $(($(date +%s) - began)) s so far" >&2
	done
}

if [ "${1-}" = step ]; then
	"$@"
	exit
fi

export LC_ALL=C PATH="$PATH:/usr/sbin:/sbin"

CACHE=${VZCLUSTER_CACHE:-/var/cache/vzcluster}
MARKER=$CACHE/.vzcluster-cache      # `remove` deletes no directory without it
INSTALLED=$CACHE/packages.installed # one name on each line
UPDATED=$CACHE/lists.updated        # its time is that of the last apt-get update
BEFORE=$CACHE/sysctl.before         # "key value", as it was before the first change
AT_BOOT=/etc/sysctl.d/10-vzcluster-setup.conf

# The dependencies in packaging/control, the libraries of CRIU and runc, and the workloads of the demo.
PACKAGES='e2fsprogs lzop squashfs-tools-ng mmdebstrap debian-archive-keyring ca-certificates gpgv iproute2
nftables tar util-linux xz-utils zstd libnet1 libnl-3-200 libprotobuf-c1 libseccomp2 libuuid1 busybox-static
openssh-client redis-tools libcap2-bin'
# What only tests need.
TESTS='iptables ipset acl libarchive-tools sqlite3 strace xfsprogs btrfs-progs procps tzdata tcpdump
fdisk qemu-utils'
MACHINES='qemu-system-x86 chromium curl jq groff-base zsh fish dnsmasq-base apt-utils gpg gpg-agent systemd-container'

# This is optional because it lets every user of the host stall the kernel on page faults.
POST_COPY='vm.unprivileged_userfaultfd = 1'

say() { printf 'setup: %s\n' "$*"; }
die() { say "$*" >&2; exit 1; }

usage() { die "usage: setup install [--post-copy] [--tests] [--machines] | packages NAME... | remove"; }

# Waits for other runs, and creates the cache.
begin() {
	[ "$(id -u)" = 0 ] || die "root privileges are required$*; run it with sudo"
	mkdir -p "$CACHE"
	exec 9<"$CACHE"
	flock 9
	: >>"$MARKER"
}

# missing PACKAGE...: prints those that are not installed.
missing() {
	command -v dpkg-query >/dev/null || die "only Debian is supported; install the equivalents of these packages:" "$@"
	have=" $(dpkg-query -W -f '${db:Status-Status} ${Package}\n' "$@" 2>/dev/null | sed -n 's/^installed //p' | xargs) "
	for p; do
		case $have in *" $p "*) ;; *) echo "$p" ;; esac
	done
}

install_packages() {
	want=$(missing "$@")
	[ -n "$want" ] || return 0
	begin " to install" $want
	say "installing packages:" $want
	echo "$want" >>"$INSTALLED"
	step "running apt-get" apt_install $want 9<&-
}

apt_install() {
	find "$UPDATED" -mmin -5 2>/dev/null | grep -q . || { apt-get update >/dev/null 2>&1 && touch "$UPDATED"; } ||
		say "apt-get update failed, continuing with the existing package lists"
	log=$(DEBIAN_FRONTEND=noninteractive apt-get install -y --no-install-recommends --no-upgrade \
		-o DPkg::Lock::Timeout=600 --no-remove "$@" 2>&1 </dev/null) ||
		die "apt-get install failed: $(echo "$log" | tail -n 20)"
}

sysctl_file() { echo "/proc/sys/$(echo "$1" | tr . /)"; }

# Reads "key = value" lines, and sets each sysctl now and at boot. It lowers none, except to 0, which means no limit.
raise_sysctls() {
	grep '^[a-z]' | while read -r key _ value; do
		now=$(cat "$(sysctl_file "$key")" 2>/dev/null) || continue # this kernel has no such limit
		if [ "$now" = "$value" ] || { [ "$value" != 0 ] && [ "$now" -gt "$value" ]; }; then
			continue
		fi
		if ! { echo "$value" >"$(sysctl_file "$key")"; } 2>/dev/null; then
			say "cannot set $key to $value (it is $now): the write was refused" >&2
			continue
		fi
		grep -qs "^$key " "$BEFORE" || echo "$key $now" >>"$BEFORE"
		mkdir -p "${AT_BOOT%/*}"
		grep -qsxF "$key = $value" $AT_BOOT || echo "$key = $value" >>$AT_BOOT
		say "sysctl $key: $now -> $value, also in $AT_BOOT"
	done
}

install() {
	sysctls=${VZCLUSTER_SYSCTLS:-$(cat "$(dirname "$0")/../../runtime/host/units/sysctl.conf")}
	for option; do
		case $option in
		--post-copy) sysctls=$(printf '%s\n' "$sysctls" "$POST_COPY") ;;
		--tests) PACKAGES="$PACKAGES $TESTS" ;;
		--machines) PACKAGES="$PACKAGES $TESTS $MACHINES" ;;
		*) usage ;;
		esac
	done
	begin
	echo "$sysctls" | raise_sysctls
	if ! getent group vzcluster >/dev/null; then
		: >"$CACHE/group.added"
		groupadd --system vzcluster
		say "added the group vzcluster: its members may use the agent's socket"
	fi
	install_packages $PACKAGES
}

remove() {
	[ -d "$CACHE" ] || return 0
	[ -e "$MARKER" ] || die "$CACHE was not created by setup; not removing it"
	begin
	[ ! -e "$BEFORE" ] || while read -r key before; do
		# A value that is not ours was set by an administrator afterwards.
		grep -qsxF "$key = $(cat "$(sysctl_file "$key")")" $AT_BOOT || continue
		if echo "$before" >"$(sysctl_file "$key")"; then say "sysctl $key: back to $before"; fi
	done <"$BEFORE"
	rm -f $AT_BOOT
	if [ -e "$CACHE/group.added" ] && groupdel vzcluster; then say "removed the group vzcluster"; fi
	if [ -s "$INSTALLED" ]; then
		apt-mark auto $(cat "$INSTALLED") >/dev/null 9<&- || :
		say "run 'apt-get autoremove' to remove the packages that setup installed and nothing else needs"
	fi
	rm -rf --one-file-system "$CACHE"
	say "removed $CACHE"
}

case $CACHE in
/*/*) ;;
*) die "VZCLUSTER_CACHE must be an absolute path at least two levels deep" ;;
esac

action=${1-install}
[ $# = 0 ] || shift
case $action in
install) install "$@" ;;
packages) install_packages "$@" ;;
remove) remove ;;
*) usage ;;
esac
