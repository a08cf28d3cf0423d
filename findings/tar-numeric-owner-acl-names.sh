#!/bin/sh
# GNU tar 1.34: --numeric-owner does not apply to ACLs. With --acls, tar writes the names that the IDs in an ACL have on
# the machine where it runs. Proxmox's vzdump uses these options on a container's files, so its archive names accounts
# of the host, which can have other IDs in the container or be missing there.
#
# Observed output:
#   tar (GNU tar) 1.34
#   user:daemon:rwx
#
# Needs apt with the sources of Debian 12, and a temporary directory that supports ACLs.
set -eu
tmp=$(mktemp -d)
trap 'rm -rf "$tmp"' EXIT
cd "$tmp"
apt-get download -qq 'tar=1.34*' 'acl=2.3.1*' 2>/dev/null
for package in ./*.deb; do dpkg -x "$package" programs; done
PATH=$tmp/programs/bin:$tmp/programs/usr/bin:$PATH
mkdir shared
setfacl -m user:1:rwx shared
got=$(tar --version | head -1; tar -cf - --numeric-owner --acls shared | grep -a '^user:[^:]')
echo "$got"
[ "$got" = "tar (GNU tar) 1.34
user:daemon:rwx" ]
