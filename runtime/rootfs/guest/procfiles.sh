# Some sandbox options give a service a new /proc, which shows the host's memory and boot ID. This generator binds the
# container's own files there, as systemd 254 and later do themselves. It turns no option off.
# To turn it off, link /etc/systemd/system-generators/vzcluster-proc to /dev/null.
out=$1
root=${4-} # only tests pass it
dirs='etc/systemd/system run/systemd/system usr/local/lib/systemd/system lib/systemd/system usr/lib/systemd/system'
is='[[:space:]]*=[[:space:]]*'
options='MountAPIVFS|ProtectControlGroups|ProtectKernelTunables|ProtectProc|RootDirectory'
on='([1yYtT/]|on|invisible|noaccess|ptraceable)'
off='(0|no?|f|false|off|default)?[[:space:]]*$'
mounts='BindPaths|BindReadOnlyPaths|InaccessiblePaths|TemporaryFileSystem'

# matching PATTERN [GLOB] prints the drop-ins, and the unit files of the glob, in which a line begins with the pattern.
matching() {
	pattern=$1
	glob=${2-}
	set --
	for dir in $dirs; do set -- "$@" $dir/*service.d/*.conf ${glob:+$dir/$glob}; done
	grep -slE "^[[:space:]]*($pattern)" -- "$@"
}

# name_of FILE sets name to the unit of a unit file or drop-in.
name_of() {
	name=${1#*systemd/system/}
	name=${name%.d/*}
}

# file_of UNIT sets file to the unit file that systemd loads.
file_of() {
	for dir in $dirs; do
		file=$dir/$1
		[ -e "$file" ] && return
	done
	case $1 in *@?*.service) file_of "${1%%@*}@.service" ;; esac
}

# excepted UNIT FILE succeeds if an exception may apply to the unit, also through a prefix, an instance or an alias.
excepted() {
	for exception in $exceptions; do
		name_of "$exception"
		case $name in
		service | "${1%%@*}"@*) return 0 ;;
		*-.service) case $1 in "${name%.service}"*) return 0 ;; esac ;;
		esac
		file_of "$name"
		[ "$file" -ef "$2" ] && return 0
	done
	return 1
}

cd "$root/" || exit 0
binds=
while read -r _ _ _ _ path _; do
	case $path in /proc/*) [ -f ".$path" ] && binds="$binds -$path" ;; esac
done <proc/self/mountinfo
[ -n "$binds" ] || exit 0

# The binds would fail in these units, uncover what they hide, or create a mount namespace that their owner has removed.
exceptions=$(
	matching "ProcSubset${is}pid|MountAPIVFS$is$off|($mounts)$is.*/proc" '*.service'
	matching "($options)$is$off"
)

for source in $(matching "($options)$is$on" '*.service'); do
	name_of "$source"
	unit=$name
	# systemd's own services do not need the files, and each mount adds to the downtime of a migration.
	case $unit in systemd-* | dbus-org.freedesktop.* | udev.service) continue ;; esac
	file_of "$unit"
	[ -f "$file" ] || continue
	case $source in *.conf | "$file") ;; *) continue ;; esac
	excepted "$unit" "$file" && continue
	mkdir -p "$out/$unit.d"
	printf '%s\n' "# Written by $0." '[Service]' "BindReadOnlyPaths=${binds# }" >"$out/$unit.d/0-vzcluster-proc.conf"
done
