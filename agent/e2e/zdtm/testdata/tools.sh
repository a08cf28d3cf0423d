#!/bin/sh
# tools.sh ROOT 'TOOL...' PROGRAM...: copies tools of this machine into the BusyBox system at ROOT, with the libraries
# that they and the programs need.
set -eu
root=$1 tools=$2
shift 2

for tool in $tools; do
	rm -f "$root/bin/$tool" "$root/sbin/$tool" "$root/usr/bin/$tool" "$root/usr/sbin/$tool"
	cp "$(command -v "$tool")" "$root/bin/$tool"
	set -- "$@" "$root/bin/$tool"
done
# BusyBox's shell prefers its own applets to the tools.
ln -sf dash "$root/bin/sh"

# glibc loads libgcc_s when a thread exits, and iptables loads its extensions.
libraries=$(ldd "$@" | grep '^[[:space:]]' | grep -o '/[^ ]*' | sort -u)
# shellcheck disable=SC2086
cp -rL --parents -t "$root" $libraries /usr/lib/*/libgcc_s.so.1 /usr/lib/*/xtables
