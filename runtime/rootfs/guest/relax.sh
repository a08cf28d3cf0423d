# This generator turns off the sandbox options that would prevent a live migration. It changes only services that are
# as their package has installed them. Your own units, copies and drop-ins always apply.
# To turn it off, run 'vzcluster set CT --feature full-sandboxes' and restart the container.
out=$1
root=${4-} # only tests pass it
own_dirs='etc/systemd/system etc/systemd/system.control etc/systemd/system.attached
	run/systemd/system run/systemd/system.control run/systemd/system.attached usr/local/lib/systemd/system'
enabled='[[:space:]]*=[[:space:]]*([1yYtT]|on|self|identity|full|private)'

# packaged FILE... prints the files that a package has installed. dpkg also knows whether they were edited.
packaged() {
	if [ -d "$root/var/lib/dpkg/info" ]; then
		sums=$(grep -rh --include='*.md5sums' lib/systemd/system/ "$root/var/lib/dpkg/info")
		md5sum -- "$@" | while read -r sum file; do
			case $sums in *"$sum  lib/systemd/system/$file"* | *"$sum  usr/lib/systemd/system/$file"*) echo "$file" ;; esac
		done
	elif command -v rpm >/dev/null; then
		for file; do rpm --quiet -qf "$PWD/$file" && echo "$file"; done
	else
		echo "$@"
	fi
}

# replaced UNIT succeeds if the owner has another file for the unit or for one of its instances.
replaced() {
	case $1 in *@.service) names="${1%.service}*.service" ;; *) names=$1 ;; esac
	for dir in $own_dirs; do
		for file in "$root/$dir"/$names; do
			[ -f "$file" ] && ! [ "$file" -ef "$1" ] && return 0
		done
	done
	return 1
}

# overridden UNIT OPTION succeeds if a drop-in of the owner sets the option.
overridden() {
	for dir in $own_dirs; do
		for file in "$root/$dir/$1.d"/*.conf "$root/$dir/service.d"/*.conf; do
			[ -f "$file" ] && grep -q "^[[:space:]]*$2[[:space:]]*=" "$file" && return 0
		done
	done
	return 1
}

cd "$root/lib/systemd/system" 2>/dev/null || cd "$root/usr/lib/systemd/system" || exit 0
settings=$(grep -sHoE "^($pattern)$enabled" -- *.service)
units=
for setting in $settings; do
	case $setting in *.service:*) [ -L "${setting%:*}" ] || units="${units% "${setting%:*}"} ${setting%:*}" ;; esac
done
[ -n "$units" ] || exit 0

for unit in $(packaged $units); do
	replaced "$unit" && continue
	lines=
	for setting in $settings; do
		[ "${setting%:*}" = "$unit" ] || continue
		option=${setting##*:}
		option=${option%%=*}
		overridden "$unit" "$option" || lines="$lines $option=no"
	done
	[ -n "$lines" ] || continue
	mkdir -p "$out/$unit.d"
	printf '%s\n' "# Written by $0." '[Service]' $lines >"$out/$unit.d/$drop_in"
done
