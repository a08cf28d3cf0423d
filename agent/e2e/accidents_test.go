package e2e

import (
	"errors"
	"fmt"
	"path/filepath"
	"strings"
	"testing"

	"github.com/vzcluster/vzcluster/agent/config"
	"github.com/vzcluster/vzcluster/agent/lab"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/runtime/sys/wait"
)

// ownDisk is where a host of a lab mounts a disk that only it sees.
const ownDisk = "/tmp/disk"

// addDisk mounts a new ext4 at ownDisk, and returns its image.
func (k *kit) addDisk(host string) string {
	image := filepath.Join(shared.dir, k.lab.Name()+host+".img")
	k.mustOn(host, fmt.Sprintf("truncate -s 700M %s; "+
		"mkfs.ext4 -q -m0 %[1]s; mkdir %s; mount -o loop %[1]s %[2]s",
		image, ownDisk))
	return image
}

// fillOwnDisk leaves no byte free on ownDisk.
func (k *kit) fillOwnDisk(host string) {
	k.mustOn(host, "mountpoint "+ownDisk+"; cd "+ownDisk+
		"; for size in 1M 1k; do dd if=/dev/zero of=$(mktemp junkXXXX) bs=$size || true; sync -f .; done")
}

// moveDataDirectory puts the data directory of a host on a small disk, and returns its image.
func (k *kit) moveDataDirectory(host string) string {
	image := k.addDisk(host)
	k.must(k.lab.Kill(k.t.Context(), host, true))
	k.mustOn(host, "cp -a /var/lib/vzcluster/. "+ownDisk+"; sed -i 's|^data_dir:.*|data_dir: "+ownDisk+
		"|; s/thin: true/thin: false/' /etc/vzcluster/agent.yaml")
	k.must(k.lab.Start(k.t.Context(), host))
	k.must(k.lab.WaitReady(k.t.Context(), host))
	return image
}

func TestAgentWaitsForItsDataDirectoryAndKeepsItsName(t *testing.T) {
	k := ownLab(t, "late-mount", 1)
	image := k.moveDataDirectory("host1")
	k.must(k.lab.Kill(t.Context(), "host1", true))
	k.mustOn("host1", "umount -l "+ownDisk)
	k.mustOn("host1", `hostname renamed; sed -i 's/^name:.*/name: ""/' /etc/vzcluster/agent.yaml`)
	started := wait.Async(func() error { return k.lab.Start(t.Context(), "host1") })
	k.waitFor("the agent's explanation", recoveryTimeout, func() error {
		if r := k.try("status"); !strings.Contains(r.String(), "nothing is mounted on "+ownDisk) {
			return errors.New(r.String())
		}
		return nil
	})
	k.mustOn("host1", fmt.Sprintf(`test -z "$(ls -A %s)" && mount -o loop %s %[1]s`, ownDisk, image))
	k.must(started())
	k.waitForText("leader", "host", "show", "host1")
}

func TestFullDataDirectoryCostsASleeperNoMemory(t *testing.T) {
	k := ownLab(t, "full-wake", 2)
	k.moveDataDirectory("host2")
	c := k.run("web", "busybox", "--host", "host2", "--disk", "64M", "--wait-for-capacity")
	k.awaitState("web", cluster.Running)
	k.inside("web", "echo kept >/dev/shm/mark; httpd </dev/null >/dev/null 2>&1")
	k.vz("sleep", "web")
	k.fillOwnDisk("host2")
	k.waitForText("host2 is unhealthy: its disk is full", "status")
	k.fillOwnDisk("host2")
	k.on(lab.Outside, "curl --noproxy '*' -sm3 http://"+address(c))
	k.mustOn("host2", "rm "+ownDisk+"/junk*; sync -f "+ownDisk)
	k.awaitState("web", cluster.Running)
	k.inside("web", "cat /dev/shm/mark")
}

// The data directory has space, so nothing else keeps the memory from being restored.
func TestFullPoolOfAThinDiskCostsNoMemory(t *testing.T) {
	k := ownLab(t, "full-thin", 1)
	k.addDisk("host1")
	k.vz("storage", "create", "thin", "--dir", ownDisk)
	k.vz("volume", "create", "data", "--storage", "thin")
	k.run("asleep", "busybox", "--disk", "32M", "--storage", "thin")
	k.run("suspended", "busybox", "--volume", "data:/data")
	for _, name := range []string{"asleep", "suspended"} {
		k.inside(name, "touch /dev/shm/mark; httpd </dev/null >/dev/null 2>&1")
	}
	k.vz("sleep", "asleep")
	k.vz("suspend", "suspended")

	k.fillOwnDisk("host1")
	k.on(lab.Outside, "curl --noproxy '*' -sm3 http://"+address(k.show("asleep")))
	k.mustFail(1, []string{"no space is left"}, "resume", "suspended")
	if state := k.show("asleep").State; state != cluster.Sleeping {
		t.Errorf("the container is %s on a full disk", state)
	}

	k.mustOn("host1", "rm "+ownDisk+"/junk*; sync -f "+ownDisk)
	k.vz("start", "suspended")
	k.inside("suspended", "cat /dev/shm/mark && echo new >/data/file && sync /data/file")
	k.inside("asleep", "cat /dev/shm/mark && echo new >/file && sync /file")
}

func TestCommandsAfterAFailedWakeCostNoMemory(t *testing.T) {
	k := ownLab(t, "failed-wake", 2)
	c := k.run("web", "busybox", "--host", "host2", "--disk", "64M")
	k.inside("web", "echo kept >/dev/shm/mark; httpd </dev/null >/dev/null 2>&1")
	wantFailure := func(command, why string) {
		t.Helper()
		if r := k.try(append(strings.Fields(command), "web")...); r.code == 0 || !strings.Contains(r.String(), why) {
			t.Fatalf("%s must fail with %q: %v", command, why, r)
		}
	}

	k.vz("sleep", "web")
	layer := fmt.Sprintf("/var/lib/vzcluster/containers/%d/layer.img", c.ID)
	k.mustOn("host2", "mv "+layer+" /var/lib/vzcluster/away")
	k.on(lab.Outside, "curl --noproxy '*' -sm1 http://"+address(c))
	k.awaitState("web", cluster.Failed)
	wantFailure("restart", "saved memory")
	wantFailure("start", "missing")
	wantFailure("stop", "saved memory")
	wantFailure("set --feature nesting", "saved memory")
	k.mustOn("host2", "mv /var/lib/vzcluster/away "+layer)
	k.vz("start", "web")
	k.inside("web", "cat /dev/shm/mark")

	k.vz("suspend", "web")
	k.mustOn("host2", "mount --bind /bin/false "+config.FindProgram("criu"))
	wantFailure("resume", "failed")
	k.vz("suspend", "web")
	wantFailure("resume", "failed")
	k.waitFor("a migration between two attempts", recoveryTimeout, func() error {
		if r := k.try("migrate", "web", "host1"); r.code != 0 {
			return errors.New(r.String())
		}
		return nil
	})
	k.vz("start", "web")
	k.inside("web", "cat /dev/shm/mark")
}

func TestFailoverWhenAPoolIsMissingAtTheBoot(t *testing.T) {
	k := ownLab(t, "lost-pool", 3)
	k.addDisk("host2")
	k.addDisk("host3")
	k.vz("storage", "create", "fast", "--dir", ownDisk)
	k.run("web", "busybox", "--host", "host3", "--disk", "64M", "--storage", "fast", "--ha")
	k.waitForText("standby.ready", "events", "web")
	k.must(k.lab.PowerOff(t.Context(), "host3"))
	k.must(k.lab.Start(t.Context(), "host3"))
	k.waitFor("the failover", failoverTimeout, func() error {
		if c := k.show("web"); c.Host != "host2" || c.State != cluster.Running {
			return fmt.Errorf("it is %s on %s", c.State, c.Host)
		}
		return nil
	})
}

func TestDamagedOwnershipRecordsAreRepaired(t *testing.T) {
	k := ownLab(t, "records", 1)
	k.vz("volume", "create", "data", "--size", "16M")
	c := k.run("web", "busybox", "--volume", "data:/data")
	k.inside("web", "echo kept | tee /note /data/note; sync")
	for _, damage := range []string{"rm", "truncate -s 0", "sed -i 's/:/;/'"} {
		k.vz("stop", "--force", "web")
		k.mustOn("host1",
			fmt.Sprintf("cd /var/lib/vzcluster/containers && %s %d/owner.json volume-owners/*", damage, c.ID))
		k.vz("start", "web")
		k.inside("web", "grep kept /note && grep kept /data/note")
	}
}

func TestNetworkGetsAnotherSubnet(t *testing.T) {
	k := ownLab(t, "subnet", 2)
	k.vz("network", "create", "inner", "--overlay", "--nat", "--pool", "10.90.0.0/24")
	for i, name := range []string{"runs", "sleep", "suspend"} {
		k.run(name, "busybox", "--network", "inner", "--host", fmt.Sprint("host", 1+i%2),
			"--publish", fmt.Sprint(8000+i, ":80"))
		k.inside(name, "httpd -h /etc </dev/null >/dev/null 2>&1")
	}
	k.vz("snapshot", "create", "runs", "before", "--memory")
	k.vz("sleep", "sleep")
	k.vz("suspend", "suspend")
	change := []string{"network", "set", "inner", "--pool", "10.91.0.0/24"}
	k.vz("set", "runs", "--nameserver", "10.90.0.130")
	r := k.try(change...)
	for _, want := range []string{"10.90.0.129/24 -> 10.91.0.129/24", "still has the name server 10.90.0.130"} {
		if r.code == 0 || !strings.Contains(r.String(), want) {
			t.Errorf("it has not asked with %q: %v", want, r)
		}
	}
	k.vz(append(change, "--yes")...)
	k.vz("start", "suspend")
	for port := 8000; port < 8003; port++ {
		get := fmt.Sprintf("curl --noproxy '*' -fsSm2 http://%s:%d/os-release", k.lab.Address("host1"), port)
		k.waitFor(get, recoveryTimeout, func() error {
			if out, code := k.on(lab.Outside, get); code != 0 {
				return errors.New(out)
			}
			return nil
		})
	}
	k.inside("runs", "ip route | grep 'via 10.91.0.1' && ! ip address | grep 10.90.0")
	k.vz("clone", "runs", "copy", "--memory", "--snapshot", "before")
	k.inside("copy", "ip route | grep 'via 10.91.0.1' && ! (ip address; ip route) | grep 10.90.0")

	k.vz("network", "create", "again", "--overlay", "--nat", "--pool", "10.90.0.0/24")
	k.vz("network", "set", "inner", "--gateway", "10.91.0.2")
	k.inside("runs", "timeout 30 sh -c 'until ip route | grep via.10.91.0.2; do sleep 0.1; done'")
}

// Without a gateway, no route leads to the former addresses.
func TestConnectionsOfAFormerSubnetCostNoMemory(t *testing.T) {
	t.Run("IPv4", func(t *testing.T) { strandConnections(t, "10.90.0.0/24", "10.91.0.0/24") })
	t.Run("IPv6", func(t *testing.T) { strandConnections(t, "fd90::/64", "fd91::/64") })
}

func strandConnections(t *testing.T, from, to string) {
	k := ownLab(t, "stranded", 2)
	k.vz("network", "create", "inner", "--overlay", "--pool", from)
	names := []string{"server", "client"}
	for _, name := range names {
		k.run(name, "busybox", "--network", "inner", "--host", "host1")
		k.inside(name, "touch /dev/shm/mark; setsid nc -ll -p 99 -e cat </dev/null >/dev/null 2>&1 &")
		k.waitInside(name, "netstat -tln | grep :99")
	}
	peer := address(k.show("server"))
	for _, name := range names {
		k.inside(name, `exec </dev/null >/dev/null 2>&1
			setsid sh -c "sleep 1000 | nc `+peer+` 99" &
			setsid sh -c "while echo; do sleep 0.2; done | nc `+peer+` 99" &`)
	}
	k.waitInside("server", "[ $(netstat -tn | grep -c ESTABLISHED) = 6 ]")
	k.vz("suspend", "client")
	k.vz("network", "set", "inner", "--pool", to, "--yes")
	k.vz("start", "client")
	for _, name := range names {
		k.waitInside(name, "! ip address | grep -e 10.90.0 -e fd90::")
		k.migrate(name, "host2")
		k.vz("sleep", name)
		k.inside(name, "killall nc") // the kernel keeps these connections without a descriptor
		k.vz("suspend", name)
		k.vz("resume", name)
		k.inside(name, "cat /dev/shm/mark && ! (ip route show table all; ip -6 route) | grep 2147483647")
	}
}

func TestUnixSocketCountsAsAUseOfItsDirectory(t *testing.T) {
	k := sharedLab(t)
	k.vz("volume", "create", "sockets", "--size", "16M")
	k.removeVolumeAfter("sockets")
	k.run("logger", "busybox")
	for _, flag := range []string{"--volume=sockets:/sockets", "--unbind=/sockets"} {
		k.inside("logger", "mkdir -p /sockets; rm -f /sockets/log; ln -sf /sockets/log /dev/log; syslogd")
		k.waitInside("logger", "test -S /sockets/log")
		k.mustFail(7, []string{`in use by "syslogd"`}, "set", "logger", flag)
		k.waitInside("logger", "! killall syslogd")
		k.vz("set", "logger", flag)
	}
}

func TestAddressesChangeWhileTheMemoryIsSaved(t *testing.T) {
	k := sharedLab(t)
	k.run("twofold", "busybox")
	for _, save := range []string{"suspend", "sleep"} {
		k.vz("set", "twofold", "--ip-add", "auto")
		k.inside("twofold", "[ $(grep -c twofold /etc/hosts) = 2 ] && touch /dev/shm/"+save)
		k.vz(save, "twofold")
		k.vz("set", "twofold", "--ip-del", address(k.show("twofold")))
		k.vz("start", "twofold")
		k.inside("twofold", "rm /dev/shm/"+save+" && ip route | grep 'src "+address(k.show("twofold"))+"'")
		k.waitFor("the hostname to lose the old address", recoveryTimeout, func() error {
			if hosts := k.inside("twofold", "grep twofold /etc/hosts"); strings.Contains(hosts, "\n") {
				return errors.New(hosts)
			}
			return nil
		})
	}
}

func TestMigrationLeavesTheHostsFileAlone(t *testing.T) {
	k := sharedLab(t)
	k.run("edited", "busybox", "--host", "host1")
	want := k.inside("edited", "sed -i /ip6-loopback/d /etc/hosts; echo 192.0.2.7 db >>/etc/hosts; cat /etc/hosts")
	k.migrate("edited", "host2")
	k.vz("set", "edited", "--firewall", "allow tcp/80") // it returns when the host has updated all files
	k.wantInside("edited", "cat /etc/hosts", want)
}

const useAllInodes = `dir=$(mktemp -u /junkXXXXXX); while true >$dir$((n += 1)); do :; done; sync`

// The container takes back every inode that an operation frees.
func TestContainerWithoutInodesSurvivesEveryOperation(t *testing.T) {
	k := sharedLab(t)
	k.run("crammed", "busybox", "--disk", "16M", "--host", "host1")
	k.inside("crammed", `touch /dev/shm/mark; exec 3>/deleted; rm /deleted /etc/vzcluster/applied-hosts
		setsid sleep 10000 </dev/null >/dev/null 2>&1 &`)
	do := func(commands string) {
		k.inside("crammed", useAllInodes)
		for command := range strings.SplitSeq(commands, ";") {
			k.vz(strings.Fields(command)...)
		}
	}
	for _, commands := range []string{
		"set crammed --hostname other",
		"suspend crammed; resume crammed",
		"sleep crammed",
		"migrate crammed host2",
		"snapshot create crammed full --memory; snapshot switch -y crammed full",
	} {
		do(commands)
		k.inside("crammed", "cat /dev/shm/mark")
	}
	do("stop --force crammed; mount crammed; umount crammed; start crammed")
	do("stop --force crammed; migrate crammed host1; start crammed")
	do("clone crammed crammed2; start crammed2; destroy -y --now --force crammed2")
	file := filepath.Join(t.TempDir(), "full.vzbackup")
	do("backup export crammed " + file + "; destroy -y --now --force crammed; backup import " + file)
	k.vz("start", "crammed")
}

func TestContainerWithoutSpareInodesKeepsItsMemory(t *testing.T) {
	k := sharedLab(t)
	c := k.run("no-spare", "busybox", "--disk", "16M")
	k.mustOn(c.Host, fmt.Sprintf("rm -r /var/lib/vzcluster/containers/%d/layer/spare", c.ID))
	k.inside("no-spare", "touch /dev/shm/mark; "+useAllInodes)
	k.mustFail(1, []string{"no free inodes"}, "suspend", "no-spare")
	k.mustFail(7, []string{"no free inodes"}, "sleep", "no-spare")
	k.inside("no-spare", "cat /dev/shm/mark; "+useAllInodes)

	k.vz("stop", "--force", "no-spare")
	k.mustFail(1, []string{"no free inodes"}, "start", "no-spare")
	k.vz("set", "no-spare", "--disk", "256M")
	k.vz("start", "no-spare")
}

func TestSleeperLosesAnInterfaceButNotItsMemory(t *testing.T) {
	k := ownLab(t, "nic-del", 1)
	k.vz("network", "create", "inner", "--overlay", "--pool", "10.90.0.0/24")
	k.run("web", "busybox", "--nic-add", "eth1,network=inner")
	k.inside("web", `printf 'interface eth1\nstart 10.90.0.200\nend 10.90.0.210\nlease_file /leases\n' >/dhcp.conf
touch /leases /dev/shm/mark; udhcpd /dhcp.conf </dev/null >/dev/null 2>&1; until netstat -uln | grep :67; do :; done`)
	k.vz("sleep", "web")
	k.vz("set", "web", "--nic-del", "eth1")
	k.inside("web", "cat /dev/shm/mark")
}

func TestLateHostDirectoryCostsASleeperNoMemory(t *testing.T) {
	k := ownLab(t, "late-dir", 1)
	dir := filepath.Join(shared.dir, k.lab.Name()+"-site")
	k.mustOn("host1", "mkdir "+dir)
	c := k.run("web", "busybox", "--host", "host1", "--bind", dir+":/site")
	k.inside("web", `touch /dev/shm/mark /site/page /site/log; httpd </dev/null >/dev/null 2>&1`)
	for _, absence := range []struct{ open, script string }{
		{"</dev/null", ""},
		{">>/site/log", "mkdir " + dir},
		{"</site/page", "mkdir " + dir},
	} {
		k.inside("web", "setsid sleep 1000 </dev/null >/dev/null 2>&1 3"+absence.open+" &")
		k.vz("sleep", "web")
		k.mustOn("host1", "mv "+dir+" "+dir+".away; "+absence.script)
		k.on(lab.Outside, "curl --noproxy '*' -sm3 http://"+address(c))
		k.mustOn("host1", "mv -T "+dir+".away "+dir)
		k.inside("web", "cat /dev/shm/mark")
	}
}

func TestContainersWaitForTheMountOfTheirHostDirectory(t *testing.T) {
	k := ownLab(t, "late-bind", 1)
	disk := filepath.Join(shared.dir, k.lab.Name()+"-disk")
	dir := filepath.Join(shared.dir, k.lab.Name()+"-site")
	k.mustOn("host1", fmt.Sprintf("mkdir %s %s; touch %[1]s/page; mount --bind %[1]s %[2]s", disk, dir))
	for _, name := range []string{"boots", "wakes"} {
		k.run(name, "busybox", "--host", "host1", "--bind", dir+":/site")
	}
	k.inside("wakes", "touch /dev/shm/mark; httpd </dev/null >/dev/null 2>&1")
	k.vz("sleep", "wakes")
	other := dir + "-other" // no container has run with it
	k.mustOn("host1", fmt.Sprintf("mkdir %s; mount --bind %s %[1]s", other, disk))
	k.vz("create", "added", "--template", "busybox", "--host", "host1")
	k.vz("set", "added", "--bind", other+":/site")
	k.must(k.lab.PowerOff(t.Context(), "host1"))
	k.must(k.lab.Start(t.Context(), "host1"))
	k.waitForText("nothing is mounted on "+dir, "show", "boots")
	k.mustFail(1, []string{"nothing is mounted on " + dir}, "clone", "boots", "copy", "--start")
	k.mustFail(1, []string{"nothing is mounted on " + other}, "start", "added")
	k.on(lab.Outside, "curl --noproxy '*' -sm2 http://"+address(k.show("wakes")))

	k.mustOn("host1", fmt.Sprintf("mount --bind %s %s", disk, dir))
	k.awaitState("boots", cluster.Running)
	k.inside("boots", "cat /site/page")
	k.inside("wakes", "cat /site/page /dev/shm/mark")
}

func TestShutdownEndsAMigrationAndRefusesTheNext(t *testing.T) {
	k := ownLab(t, "shutdown", 2)
	k.run("web", "busybox", "--host", "host2")
	k.run("other", "busybox", "--host", "host1")
	k.inside("web", "touch /dev/shm/mark; head -c 8000000 /dev/urandom >/large; sync /large")
	k.vz("settings", "set", "--host-migration-rate", "1mbit")
	migrated := wait.Async(func() error { k.try("migrate", "web", "host1"); return nil })
	k.awaitState("web", cluster.Migrating)
	k.mustOn("host2", "vzcluster shutdown")
	k.must(migrated())
	k.awaitState("web", cluster.Suspended)
	k.vz("settings", "set", "--host-migration-rate", "0")
	if r := k.try("migrate", "other", "host2"); r.code == 0 || !strings.Contains(r.String(), "shutting down") {
		t.Errorf("a migration to the host: %v", r)
	}

	k.must(k.lab.PowerOff(t.Context(), "host2"))
	k.must(k.lab.Start(t.Context(), "host2"))
	k.awaitState("web", cluster.Running)
	k.inside("web", "cat /dev/shm/mark")
}
