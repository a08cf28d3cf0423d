# Boots the archive $1 under systemd-nspawn, with the hostname $2, below the directory $3. The caller provides new
# mount, PID, network and cgroup namespaces, so the mounts and the cgroups of the machine stay as they are.
set -eu
mount -t tmpfs -o mode=755 tmpfs /run
umount --lazy /sys/fs/cgroup
mount -t cgroup2 cgroup2 /sys/fs/cgroup
mount -t tmpfs -o mode=755 tmpfs "$3"
tar -x --numeric-owner --xattrs --xattrs-include='*' -f "$1" -C "$3"

# An installer sets the hostname. The archive has that of the machine that built it.
echo "$2" >"$3/etc/hostname"

export SYSTEMD_NSPAWN_TMPFS_TMP=0 # the distribution decides

# The default limits of systemd-nspawn can exceed those of the caller.
limits=$(prlimit --raw --noheadings -o RESOURCE,SOFT,HARD | sed 's/unlimited/infinity/g' |
	awk '{ print "--rlimit=" $1 "=" $2 ":" $3 }')
# shellcheck disable=SC2086
exec systemd-nspawn --boot --directory "$3" --machine "$2" --register=no --keep-unit --private-network \
	--console=read-only --timezone=off --resolv-conf=off --link-journal=no $limits
