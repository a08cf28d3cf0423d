#!/bin/sh
# guest.sh start|stop PROGRAM...: runs in a container. It prints a line "NAME ok|bad END-OF-LOG" for each program.
export PATH=/usr/sbin:/usr/bin:/sbin:/bin
action=$1
shift

# report PROGRAM VERDICT
report() {
	echo "$1 $2 $(cat /zdtm/"$1"/*.out* /zdtm/"$1".errors 2>/dev/null | tail -c 600 | tr '\n' '|')"
}

start() {
	for program; do
		cd "/zdtm/$program" || exit
		if timeout -s KILL 30 sh start </dev/null >"/zdtm/$program.errors" 2>&1 && cp ./*.pid "/zdtm/$program.pid"; then
			echo "$program ok"
		else
			report "$program" bad
		fi
	done
}

# A process whose main thread has exited looks like a zombie.
runs() {
	grep -qs '^State:.[^Z]' /proc/"$1"/task/*/status
}

stop() {
	for program; do
		kill "$(cat "/zdtm/$program.pid")"
	done
	deadline=$(($(date +%s) + 60))
	for program; do
		while runs "$(cat "/zdtm/$program.pid")" && [ "$(date +%s)" -lt $deadline ]; do
			sleep 0.1
		done
		# The last verdict counts: netns-dev also logs FAIL for the differences that it tolerates.
		if grep -ow 'PASS\|FAIL' /zdtm/"$program"/*.out* | tail -n 1 | grep -q PASS; then
			echo "$program ok"
		else
			report "$program" bad
		fi
	done
}

"$action" "$@"
