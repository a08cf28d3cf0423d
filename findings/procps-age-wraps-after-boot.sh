#!/bin/sh
# procps-ng 4.0.2 (Debian 2:4.0.2-3): in a time namespace whose clocks have just started, as in a new container, ps
# sometimes reports an age of 130 years for a process that started in the current clock tick. It happens at uptimes such
# as 1.13 s, whose product with 100 is just below a whole number in floating point. With an uptime of 8 hours, none of
# 1,500 runs showed it.
#
# Observed output, for the distinct ages in seconds that 1,000 new processes report for themselves:
#   0 4123168608
#
# Needs root, mmdebstrap and unshare. The machine must start ps within 10 ms.
set -eu
tmp=$(mktemp -d)
trap 'rm -rf "$tmp"' EXIT
mmdebstrap --quiet --variant=extract --include=procps=2:4.0.2-3 bookworm "$tmp/root"
export LD_LIBRARY_PATH="$tmp/root/usr/lib/x86_64-linux-gnu:$tmp/root/lib/x86_64-linux-gnu"
ps=$(find "$tmp/root" -type f -name ps)
for _ in 1 2 3 4 5; do
	unshare --time --boottime="-$(cut -d. -f1 /proc/uptime)" --fork sh -c '
		for _ in $(seq 200); do sh -c "exec $0 -o etimes= -p \$\$"; done' "$ps"
done | sort -nu | xargs >"$tmp/seen"
cat "$tmp/seen"
[ "$(cat "$tmp/seen")" = "0 4123168608" ]
