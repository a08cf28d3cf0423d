package importer

import (
	"encoding/json"
	"slices"
	"strings"
	"testing"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/cluster/setting"
)

// TestConfigurationGrammar checks the settings and notes for lines in each form that OpenVZ and Proxmox accept.
func TestConfigurationGrammar(t *testing.T) {
	const pve = "unprivileged: 1\n"
	a := newAgent(t)
	source := archive(t, "sbin/init", "x")
	for _, c := range []struct{ config, want, notes string }{ // | separates the elements of want and of notes
		{"  PHYSPAGES=\"0:1.5g\" # a \"b\"\r\nCPUS=2 # c\nNAME='w'\nIOPRIO= # d", "ram=1536M|cpu_count=2|name=w", ""},
		{"NAMESERVER=\"\"\nCPULIMIT=\"\"\nDEVNODES=\nNETIF=\"\"\nVE_ROOT=\"/vz/root/$VEID\"", "ip=none", ""},
		{"CPUS=1\nCPUS=2\nsecret\nNAME=\"x", "cpu_count=2", "CPUS in line 1|line 3|line 4"},
		{"DISKSPACE=much\nNUMPROC=1\nIOLIMIT=10\nCPUS=2", "cpu_count=2", "DISKSPACE|NUMPROC|IOLIMIT"},
		{"PHYSPAGES=0:2147483647\nPRIVVMPAGES=65536\nNUMPROC=2147483647", "ram=256M|pids=4096", ""},
		{"PHYSPAGES=18446744073709551615\nPRIVVMPAGES=65536p:unlimited", "ram=256M", ""},
		{"SLMMEMORYLIMIT=134217728:268435456\nSWAPPAGES=0:unlimited", "ram=256M", "SWAPPAGES"},
		{"IOLIMIT=10485760\nIOPSLIMIT=300", "write_rate=10M|read_iops=300", ""},
		{"DISKSPACE=2147483647:4194304\nDISKINODES=100K:1M", "disk=4G|disk_soft=0|inodes=1048576", ""},
		{"DISKINODES=9000000\nDISKSPACE=1G", "disk=1G|inodes=0", "DISKINODES"},
		{"DISKINODES=9000000", "inodes=0", "the limit of 9000000 inodes"},
		{"CPUMASK=0-3\nCPUS=2\nCPULIMIT=150", "cpu_count=2|cpus=1.5", "CPUMASK"},
		{"CPUS=2\nCPUMASK=auto\nNODEMASK=all\nCPULIMIT=800MHz", "cpu_count=2", "CPULIMIT"},
		{"CPUUNITS=500000\nBOOTORDER=5000\nONBOOT=auto", "cpuunits=262144|bootorder=1000", "CPUUNITS|BOOTORDER"},
		{`DESCRIPTION="a=20b=3A"`, "description=a b:", ""},
		{`DESCRIPTION="rack=41"`, "description=rack=41", ""},
		{`DESCRIPTION="the \"shop\" #1, 5%"`, `description=the "shop" #1, 5%`, ""},
		{`HOSTNAME="Web.example.com."`, "name=web|hostname=Web.example.com", ""},
		{`IP_ADDRESS="10.77.1.5/255.255.0.0,0.0.0.0 x FD00::5/64 10.77.1.5"`, "ip=10.77.1.5,fd00::5", "IP_ADDRESS=x"},
		{`NAMESERVER="inherit ::1,::2 ::3 ::4"`, "nameserver=::1,::2,::3", "the name server ::4"},
		{`DEVNODES="net/tun:rw fuse:rwq sda:r "`, "feature=fuse,tun", "DEVNODES sda:r"},
		{`DEVICES="c:10:200:rw b:8:all:rw "`, "feature=tun", "DEVICES b:8"},
		{"RATE=*:1:8000\nRATEBOUND=yes\nVE_ENVIRONMENT=A=secret", "net_out=8mbit", "VE_ENVIRONMENT"},
		{"DISK=\"size=9,mnt=/srv,image=/a.hdd;\"\nBINDMOUNT=/a:/b,nosuid", "ip=none", "DISK /srv|BINDMOUNT=/a"},
		{
			`NETIF="ifname=eth0,mac=001851000001,ip=10.77.1.5/255.255.0.0:10.77.1.6:,ip6=fd00::5/64,fd00::6,;"`,
			"mac=00:18:51:00:00:01|ip=10.77.1.5,10.77.1.6,fd00::5,fd00::6", "",
		},
		{`NETIF="ifname=eth0,network=dmz,dhcp=yes,mac_filter=off"`, "network=dmz|ip=dhcp", "NETIF mac_filter"},
		{"IP_ADDRESS=10.77.1.5\nNETIF=ifname=eth0,bridge=vmbr0v20", "ip=10.77.1.5", "the interface name eth0"},

		{"memory:64", "ram=64M", "the privileged mode"},
		{pve + "rootfs: a:b,size=1G\nrootfs: volume=a:b,size=4294967296", "disk=4G", ""},
		{pve + "mp0: a:b,mp=/a,backup=yes,ro=1,size=2.5G", "disk=2560M", "the mount point /a|ro=1"},
		{pve + "lxc.cgroup.devices.allow = c 10:229 rwm\nlxc.mount.entry: /dev/net dev/net", "feature=fuse,tun", ""},
		{pve + "lxc.mount.entry: /srv srv none bind\nlxc.environment: A=secret", "feature=", "lxc.mount|lxc.env"},
		{pve + "cpuunits: 50000\n#5% a%3Ab", "cpuunits=50000|description=5% a:b", ""},
		{pve + "nameserver: fe80::1%eth0;10.0.0.1", "nameserver=10.0.0.1", "the name server fe80"},
		{pve + "hostname: web." + strings.Repeat("long.", 20) + "org", "name=web", "hostname"},
		{
			pve + "net10: name=lan.20,tag=20\nnet2: name=eth0,ip=10.77.1.5/16,ip6=auto", "ip=10.77.1.5",
			"the interface name lan.20|net2 ip6=auto",
		},
	} {
		r := a.Run("import", source, "--config", write(t, c.config), "--dry-run", "-o", "json")
		var got struct {
			Container api.CreateRequest
			Notes     []string
		}
		if err := json.Unmarshal([]byte(r.Stdout), &got); err != nil {
			t.Errorf("%q: %v: %+v", c.config, err, r)
			continue
		}
		for pair := range strings.SplitSeq(c.want, "|") {
			key, want, _ := strings.Cut(pair, "=")
			if has := strings.Join(setting.Find(key).Words(&got.Container.Spec), ","); has != want {
				t.Errorf("%q: %s is %q, want %q", c.config, key, has, want)
			}
		}
		text := strings.Join(got.Notes, "\n")
		notes := strings.FieldsFunc(c.notes, func(r rune) bool { return r == '|' })
		missing := slices.ContainsFunc(notes, func(note string) bool { return !strings.Contains(text, notMapped+note) })
		if missing || strings.Count(text, notMapped) != len(notes) || strings.Contains(text, "secret") {
			t.Errorf("%q: want notes about %q, got:\n%s", c.config, notes, text)
		}
	}
}
