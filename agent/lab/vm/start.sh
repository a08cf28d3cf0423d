# Runs at boot, from the payload disk (payload.go). It configures the host named on the kernel command line and starts
# the agent.
set -eu
for word in $(cat /proc/cmdline); do
	case $word in
	lab.name=*) name=${word#*=} ;;
	lab.address=*) address=${word#*=} ;;
	lab.gateway=*) gateway=${word#*=} ;;
	esac
done
echo "$name" >/etc/hostname
echo "$name" >/proc/sys/kernel/hostname
ip link set lo up
ip address replace "$address/16" dev eth0
ip link set eth0 up
ip route replace default via "$gateway"

[ -e /opt/lab/vzcluster ] || exit 0 # a fresh machine

mkdir -p /etc/vzcluster /usr/libexec
cp "/opt/lab/hosts/$name.yaml" /etc/vzcluster/agent.yaml
cp /opt/lab/*.service /run/systemd/system/
ln -sfn /opt/lab/libexec /usr/libexec/vzcluster
ln -sfn /opt/lab/vzcluster /usr/bin/vzcluster
/lib/systemd/systemd-sysctl /opt/lab/sysctl.conf
echo 1 >/proc/sys/vm/unprivileged_userfaultfd # for post-copy migration
systemctl start --no-block vzcluster.service
