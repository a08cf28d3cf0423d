# Runs in a QEMU machine before the tests (kernels.go). It checks that the machine is like the host of a user, sets it up
# as the package does, and prints a description.
set -eu
refuse() { echo "$*" >&2; exit 1; }

kernel=$(uname -r)
case $kernel in
*-cloud-* | *-rt-*) refuse "Linux $kernel is not Debian's standard kernel" ;;
esac
[ "$(stat -f -c %T /sys/fs/cgroup)" = cgroup2fs ] || refuse "/sys/fs/cgroup is not cgroup v2"
aa-enabled --quiet || refuse "AppArmor is disabled"
systemctl start apparmor.service
profiles=$(wc -l </sys/kernel/security/apparmor/profiles)
[ "$profiles" -gt 0 ] || refuse "AppArmor has no profiles"

mkdir -p /src /var/cache/vzcluster
tar -xmf /opt/lab/checkout.tar -C /src
cp -r /opt/lab/bin /var/cache/vzcluster/
/lib/systemd/systemd-modules-load /src/cmd/vzcluster/packaging/modules.conf
/lib/systemd/systemd-sysctl /src/runtime/host/units/sysctl.conf
echo 1 >/proc/sys/vm/unprivileged_userfaultfd # for post-copy migration
echo 2 >/proc/sys/kernel/randomize_va_space   # the lab turns it off for speed

echo "Linux $kernel, cgroup v2 and $profiles AppArmor profiles"
