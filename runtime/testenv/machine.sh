#!/bin/sh
# Checks whether this machine can run and migrate containers. If it cannot, the script prints the reason and fails.
# The exit code is 2 if the other tests cannot run either.
# It changes nothing and needs no compiler, so make runs it first. The tests run the same script.
#
#   machine.sh           check the privileges and the kernel
#   machine.sh --setup   also check that `make setup` can install packages here
set -u
export LC_ALL=C

refuse() { echo "$*"; exit 1; }

[ "$(uname -s)" = Linux ] || refuse "this system is not Linux"

# The mount of a container's root holds a descriptor for each lower device number; see runtime/disk/anondev.
if [ "$(ulimit -H -n)" -lt 1024 ] && ! ulimit -n 1024 2>/dev/null; then
	echo "the hard limit on open files (ulimit -H -n) is $(ulimit -H -n), and must be at least 1024"
	exit 2
fi

[ "$(id -u)" = 0 ] || refuse "the user is not root"

effective=0x$(sed -n 's/^CapEff:[[:space:]]*//p' /proc/self/status)
for capability in SYS_ADMIN:21 NET_ADMIN:12 SYS_PTRACE:19 CHOWN:0 DAC_OVERRIDE:1 DAC_READ_SEARCH:2 FOWNER:3 KILL:5 \
	SETGID:6 SETUID:7 NET_RAW:13 SYS_CHROOT:18 MKNOD:27; do
	[ $((effective >> ${capability#*:} & 1)) = 1 ] ||
		refuse "root lacks CAP_${capability%:*}, as in an unprivileged container"
done

[ -e /proc/self/uid_map ] || refuse "the kernel has no user namespaces"
grep -q ' 4294967295$' /proc/self/uid_map || refuse "root is confined to a user namespace, as in a rootless container"

kernel=$(uname -r)
printf '%s\n' 6.1 "$kernel" | sort -C -V || refuse "Linux $kernel is older than 6.1"
[ -e /sys/kernel/btf/vmlinux ] || refuse "the kernel was built without BTF"

error=$(unshare --user --map-root-user --mount --net --pid --cgroup --time --fork true 2>&1) ||
	refuse "namespaces cannot be created ($error)"
grep -Eq '^[^ ]+ /sys/fs/cgroup[^ ]* cgroup2? rw' /proc/self/mounts || refuse "/sys/fs/cgroup has no writable cgroups"
(: </dev/loop-control) 2>/dev/null || refuse "/dev/loop-control cannot be opened"

if [ "${1:-}" = --setup ]; then
	command -v apt-get >/dev/null || refuse "the setup needs Debian's apt-get, which is missing"
fi
