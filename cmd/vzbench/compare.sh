#!/usr/bin/env bash
# compare.sh OURS BASELINE [PAIRS]: measures two vzcluster binaries alternately, each in a lab of its own. Needs root.
# It prints the medians and their ratio for `run --wait` of Debian, `exec` and pgbench.
set -euo pipefail
shopt -s inherit_errexit
declare -A binary=([ours]=$(readlink -f "$1") [baseline]=$(readlink -f "$2"))
pairs=${3:-5}
packages=cron,nginx,postgresql,python3,redis-server
results=$(mktemp)

lab() { local who=$1 verb=$2; shift 2; "${binary[$who]}" lab "$verb" --name "compare-$who" "$@"; }
vz() { local who=$1; shift; (eval "$(lab "$who" env)"; "${binary[$who]}" "$@"); }
quiet() { local out; out=$("$@" 2>&1) || { echo "$out" >&2; return 1; }; }
trap 'for who in ours baseline; do lab $who down >/dev/null 2>&1 || true; done; rm -f "$results"' EXIT

boot_ms() {
	local began=$EPOCHREALTIME
	quiet vz "$1" run boot --template debian-12 --host host1 --wait
	echo "$began $EPOCHREALTIME" | awk '{ print ($2 - $1) * 1000 }'
	quiet vz "$1" destroy -y -f --now boot
}
exec_ms() (
	eval "$(lab "$1" env)"
	sleep 1 # on cgroup v1, a command makes those of every lab faster for a second
	began=$EPOCHREALTIME
	for _ in {1..20}; do "${binary[$1]}" exec small -- true </dev/null || exit; done
	echo "$began $EPOCHREALTIME" | awk '{ print ($2 - $1) * 1000 / 20 }'
)
pgbench_tps() { vz "$1" exec db -- runuser -u postgres -- pgbench -c 4 -T 10 2>/dev/null | awk '/^tps/ { print $3 }'; }

# measure NAME runs the function NAME for both binaries. Which one goes first alternates.
measure() {
	local order=(ours baseline) who value
	: >"$results"
	for _ in $(seq "$pairs"); do
		for who in "${order[@]}"; do
			value=$("$1" "$who")
			echo "$who ${value:?$1 gave no figure for $who}" >>"$results"
		done
		order=("${order[1]}" "${order[0]}")
	done
	sort -k2 -n "$results" | awk -v name="$1" '{ v[$1, n[$1]++] = $2 }
		function median(who) { return (v[who, int((n[who] - 1) / 2)] + v[who, int(n[who] / 2)]) / 2 }
		END { printf "%-22s ours %7.0f  baseline %7.0f  ratio %.2f\n", name, median("ours"), median("baseline"), median("ours") / median("baseline") }'
}

for who in ours baseline; do
	options=(--hosts 2)
	if "${binary[$who]}" lab up --help | grep -e --reserve-disk >/dev/null; then options+=(--reserve-disk); fi
	quiet lab $who up "${options[@]}"
	quiet vz $who template build busybox
	quiet vz $who template build debian-12 --include redis-server,nginx
	quiet vz $who template build db --suite debian-12 --include $packages
	quiet vz $who run small --template busybox
	boot_ms $who >/dev/null # host1 fetches the template
done
measure exec_ms
measure boot_ms
for who in ours baseline; do
	quiet vz $who run db --template db --ram 2G --cpus 2 --disk 4G --wait
	quiet vz $who exec db -- runuser -u postgres -- pgbench -i -s 30
	quiet vz $who exec db -- runuser -u postgres -- psql -c checkpoint
done
measure pgbench_tps
