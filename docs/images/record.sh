#!/bin/sh
# Records a live migration in a lab, and writes it to a GIF. `make recording` runs it.
#
# Usage: record.sh FILE
set -eu

output=$1
lab=${LAB:-recording}
address=10.77.1.1 # the first one that a lab assigns
work=$(mktemp -d)

terminal() { tmux -f /dev/null -S "$work/tmux" "$@"; }
screen() { terminal capture-pane -p -t "$@"; }
die() { echo "record.sh: $*" >&2; exit 1; }

clean_up() {
	terminal kill-server 2>/dev/null || :
	wait
	[ -z "$started" ] || vzcluster lab down --name "$lab"
	rm -rf "$work"
}

# The template is that of the demo, so it is usually cached.
start_cluster() {
	vzcluster lab up --name "$lab" --hosts 2
	started=yes
	eval "$(vzcluster lab env --name "$lab")"
	vzcluster template build debian-12 --include redis-server,nginx
	vzcluster run db --template debian-12 --host host1 --wait
	vzcluster exec db -- redis-cli config set protected-mode no bind 0.0.0.0

	# A container on host2 brings the template there, as in a cluster that is in use.
	vzcluster run other --template debian-12 --host host2 --wait
	vzcluster destroy --yes --now --force other
}

# await PANE PATTERN: waits up to a minute until the last line of the pane matches.
await() {
	for _ in $(seq 600); do
		if screen "$1" | grep . | tail -n 1 | grep -q "$2"; then return; fi
		sleep 0.1
	done
	die "the terminal $1 does not show '$2': $(screen "$1")"
}

start_terminals() {
	terminal new-session -d -s admin -x 88 -y 10 "env PS1='# ' sh"
	terminal new-session -d -s client -x 88 -y 6 "vzcluster lab exec --name $lab outside -- env PS1='$ ' sh"
	await admin '^#$'
	await client '^\$$'
}

# enter PANE COMMAND: types the command word by word.
enter() {
	for word in $2; do
		terminal send-keys -t "$1" -l -- "$word "
		sleep 0.2
	done
	terminal send-keys -t "$1" Enter
	sleep 0.2
}

# Saves both screens ten times a second until the terminals close. The names are times in hundredths of a second.
capture() {
	while now=$(($(date +%s%3N) / 10)) && screen admin >"$work/next" && screen client >"$work/$now.client"; do
		mv "$work/next" "$work/$now.admin"
		sleep 0.1
	done 2>/dev/null
}

perform() {
	enter client "redis-cli -h $address -r -1 -i 0.5 incr counter"
	await client integer
	began=$(date +%s)
	for command in 'vzcluster ls' 'vzcluster migrate db host2' 'vzcluster ls'; do
		enter admin "$command"
		await admin '^#$'
		sleep 2
	done
}

# redis-cli would hide a new connection, so the server is asked for the age of this one.
verify() {
	screen admin | grep -q 'host1 -> host2, downtime' || die "the migration failed: $(screen admin)"
	screen client -S - | awk '/integer/ && $2 != ++n { exit 1 } /rror/ { exit 1 }' || die "the client has miscounted"
	age=$(vzcluster exec db -- redis-cli client list | sed -n 's/.* age=\([0-9]*\) idle=0 .*cmd=incr.*/\1/p')
	[ "${age:-0}" -ge $(($(date +%s) - began - 3)) ] || die "the client has lost its connection"
}

# Prints a saved screen as ImageMagick's -annotate takes it.
escaped() { sed 's/\\/\\\\/g; s/%/%%/g; 1s/^ /\\ /' "$1"; }

draw() {
	convert -size 830x376 'xc:#16181d' -font DejaVu-Sans-Mono -pointsize 15 \
		-fill '#30343d' -draw 'rectangle 0,0 830,26' -draw 'rectangle 0,226 830,252' \
		-fill '#aab2c0' -annotate +16+18 'A lab with two hosts. The container db runs Debian with systemd, nginx, and Redis.' \
		-annotate +16+244 'A client outside the cluster counts in Redis, over one TCP connection.' \
		-fill '#eceff4' -annotate +16+48 "$(escaped "$1.admin")" \
		-fill '#8fdc9b' -annotate +16+274 "$(escaped "$1.client")" -depth 8 "$1.miff"
}

# Draws each screen that differs from the one before, and shows it for as long as it lasted.
render() {
	shown=
	set --
	for file in "$work"/*.admin; do
		frame=${file%.admin}
		if cmp -s "$frame.admin" "$shown.admin" && cmp -s "$frame.client" "$shown.client"; then continue; fi
		draw "$frame"
		[ -z "$shown" ] || set -- "$@" -delay $((${frame##*/} - ${shown##*/})) "$shown.miff"
		shown=$frame
	done
	convert "$shown.miff" +dither -colors 32 "$work/palette.gif"
	convert "$@" -delay 150 "$shown.miff" +dither -remap "$work/palette.gif" -layers Optimize -loop 0 "$output"
}

started=
trap clean_up EXIT
trap 'exit 1' INT TERM
start_cluster
start_terminals
capture &
perform
verify
screen admin
terminal kill-server
wait
render
echo "Wrote $output."
