#!/bin/sh
# repack.sh PACKAGE...: builds a .deb file of each installed package in the current directory.
set -eu
for package; do
	tree=$(mktemp -d)
	chmod 755 "$tree"
	mkdir "$tree/DEBIAN"
	dpkg-query --listfiles "$package" | while read -r path; do
		if [ -d "$path" ]; then # also /lib, which is a link here and a directory in the package
			mkdir -p "$tree$path"
		elif [ -e "$path" ]; then # templates leave out documentation
			cp -a "$path" "$tree$path"
		fi
	done
	for file in $(dpkg-query --control-list "$package"); do
		cp -p "$(dpkg-query --control-path "$package" "$file")" "$tree/DEBIAN/$file"
	done
	dpkg-query --show --showformat '${Conffiles}\n' "$package" | awk 'NF == 2 { print $1 }' >"$tree/DEBIAN/conffiles"
	dpkg-query --status "$package" | grep -Ev '^(Status:|Conffiles:| /)' >"$tree/DEBIAN/control"
	dpkg-deb -Znone --build "$tree" .
	rm -r "$tree"
done
