# Prints what an administrator sees, as lines of the form KIND:NAME VALUE. The values of the kind "boot" differ between
# any two boots.
export LC_ALL=C SYSTEMD_COLORS=0 PATH=/usr/sbin:/usr/bin

# fact KEY COMMAND...: the value is the command's output.
fact() {
	key=$1
	shift
	echo "$key $("$@" 2>&1 | tr -s '\n\t ' ' ')"
}

# works KEY SCRIPT: the value is the script's exit code.
works() {
	timeout 120 sh -c "$2" >/dev/null 2>&1
	echo "$1 $?"
}

# These services start on demand and stop when they are idle.
on_demand='systemd-(hostnamed|timedated|localed)'
# These run only at the first boot after an update. The stock system boots only once.
after_update='ldconfig|systemd-(journal-catalog-update|sysusers|update-done)'

units() {
	systemctl list-unit-files --no-legend | awk '{ print "unit-file:" $1, $2 }'
	systemctl list-units --plain --no-legend --state=active,failed --type=service,socket,target,path,timer,automount |
		grep -Ev "^($on_demand|$after_update).service" | awk '{ print "unit:" $1, $3 }'
	services=$(cd /lib/systemd/system && find . -maxdepth 1 -type f -name '*[!@].service' -printf '%f\n')
	# shellcheck disable=SC2086
	systemctl show own.service $services | awk -F '\n' -v RS= '!/\nLoadState=masked/ {
		for (i = 1; i <= NF; i++) if ($i ~ /^Id=/) unit = substr($i, 4)
		for (i = 1; i <= NF; i++) if ($i ~ /^(Private|Protect|Restrict|ProcSubset|Environment=|[A-Za-z]*Paths=)/) {
			sub(/=/, ":" unit " ", $i)
			print "option:" $i
		}
	}'
}

# mounts KIND PID: the type, the flags and the propagation of each visible mount.
mounts() {
	awk -v kind="$1" '{
		for (i = 7; $i != "-"; i++) continue
		sub(/,(rel|no)atime/, "", $6)
		sub(/,idmapped/, "", $6)
		visible[$5] = $(i + 1) " " $6 (/ shared:/ ? " shared" : "") (/ master:/ ? " slave" : "")
	} END { for (path in visible) print kind ":" path, visible[path] }' "/proc/$2/mountinfo"
}

# sandbox UNIT: what the kernel enforces for the unit's main process.
sandbox() {
	pid=$(systemctl show -P MainPID "$1")
	fact "boot:$1" systemctl show -p MainPID,InvocationID,NRestarts "$1"
	fact "boot:$1:cgroup" grep -o -m 1 "/system.slice.*" "/proc/$pid/cgroup"
	# The agent raises a score below the default whenever init grows.
	fact "boot:$1:oom" awk '{ print ($1 < 99 ? "low" : $1) }' "/proc/$pid/oom_score_adj"
	mounts "boot:$1" "$pid"
	for kind in mnt uts ipc net user; do
		[ "/proc/1/ns/$kind" -ef "/proc/$pid/ns/$kind" ] || echo "sandbox:$1:$kind own"
	done
	for path in /etc /usr /var /home /opt /tmp /dev; do
		[ -w "/proc/$pid/root$path" ] || echo "sandbox:$1:$path:access read-only"
		[ "/proc/$pid/root$path" -ef $path ] || echo "sandbox:$1:$path own"
	done
	fact "sandbox:$1:privileges" grep NoNewPrivs "/proc/$pid/status"
}

sandboxes() {
	for unit in $(systemctl list-units --plain --no-legend --type=service --state=running | cut -d ' ' -f 1 |
		grep -Ev "$on_demand|getty"); do
		sandbox "$unit"
	done
	works enforced:IPAddressDeny 'systemd-run --wait --collect -p IPAddressDeny=any bash -c "echo >/dev/udp/127.0.0.1/9"'
	fact credential:own cat "/proc/$(systemctl show -P MainPID own)/root/run/credentials/own.service/key"
}

timers() {
	timeout 60 sh -c 'until [ -s /run/job ]; do sleep 0.1; done'
	fact timer:runs cat /run/job
	fact boot:timer systemctl show -p LastTriggerUSecMonotonic,NextElapseUSecMonotonic job.timer
}

journal() {
	word=$(cat /proc/sys/kernel/random/uuid)
	systemd-run --quiet --wait --unit "say-$word" echo "$word"
	works journal:follow "journalctl -f -n 50 -o cat | grep -qx $word"
	works journal:this-boot "journalctl -b -o cat | grep -qx $word"
	works journal:earlier 'journalctl -t administrator | grep -q configured'
	works journal:status 'systemctl status own | grep -q Started'
	works journal:persistent 'ls /var/log/journal/*/system.journal'
	systemd-analyze cat-config systemd/journald.conf | sed -n 's/^\([A-Za-z]*\)=/journald:\1 /p'
	fact boot:id cat /proc/sys/kernel/random/boot_id
	fact boot:executions sh -c 'journalctl -b _PID=1 | grep -c "running in system mode\|Reexecut"'
}

files() {
	mounts mount 1
	stat -c 'mode:%n %a %U:%G' / /dev /dev/shm /run /run/lock /tmp /var/tmp /var/log/journal
	find /dev -mindepth 1 -maxdepth 1 ! -name '.vz-session-*' -printf 'device:%f %y\n'
	find /etc /usr/local -type l -printf 'file:%p %l\n'
	find /etc /usr/local -type f ! -path /etc/resolv.conf -exec md5sum {} + | awk '{ print "file:" $2, $1 }'
	# The name server is the host on which the container runs.
	fact file:/etc/resolv.conf sed '/^#/d; s/^nameserver.*/nameserver/' /etc/resolv.conf
}

names() {
	fact name:kernel hostname
	fact name:static hostnamectl --static
	fact name:edited getent hosts db.example.org
	fact boot:machine-id cat /etc/machine-id
}

tools() {
	fact time:zone date +%Z
	timedatectl show | grep -v 'USec\|NTPSynchronized' | sed 's/=/ /; s/^/timedatectl:/'
	hostnamectl | grep -v ' ID:\|Kernel' | sed 's/^ *//; s/ /-/g; s/:-/ /; s/^/hostnamectl:/'
	systemctl show | grep '^Default\|^Log\|^SystemState\|^Tainted\|^Environment' | sed 's/=/ /; s/^/systemctl:/'
	fact localectl:status localectl status
	fact loginctl:seats loginctl list-seats
	works busctl:status 'busctl status org.freedesktop.login1'
	works networkctl:list 'networkctl list'
	works systemd-analyze:time 'systemd-analyze time'
	works systemd-cgls:own 'systemd-cgls -u own.service | grep sleep'
}

timers
units
sandboxes
journal
files
names
tools
