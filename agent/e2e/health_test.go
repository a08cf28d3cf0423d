package e2e

import (
	"fmt"
	"os"
	"os/exec"
	"strings"
	"sync"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/runtime/testenv"
)

// freezeDisk blocks all writes to the file system that useSmallDisk made. A separate process thaws it when its input
// ends, so that even a killed test leaves nothing frozen.
func (k *kit) freezeDisk(host string) (thaw func()) {
	k.t.Helper()
	dir, err := os.Open(k.hostPath(host, "/var/lib/vzcluster"))
	if err != nil {
		k.t.Fatal(err)
	}
	defer dir.Close()
	var own, below unix.Stat_t
	if unix.Fstat(int(dir.Fd()), &own) != nil || unix.Stat(k.hostPath(host, "/var/tmp"), &below) != nil ||
		own.Dev == below.Dev || unix.Major(own.Dev) != 7 {
		k.t.Fatalf("the data directory of %s is not on a loop device of its own", host)
	}
	cmd := exec.Command("sh", "-c",
		"trap '' INT TERM HUP; fsfreeze -f /proc/self/fd/3/. && { read -r _; fsfreeze -u /proc/self/fd/3/.; }")
	cmd.ExtraFiles, cmd.Stderr = []*os.File{dir}, os.Stderr
	in, err := cmd.StdinPipe()
	if err == nil {
		err = cmd.Start()
	}
	if err != nil {
		k.t.Fatal(err)
	}
	thaw = sync.OnceFunc(func() {
		in.Close()
		if err := cmd.Wait(); err != nil {
			k.t.Errorf("freeze and thaw the disk of %s: %v", host, err)
		}
	})
	k.t.Cleanup(thaw)
	return thaw
}

// blockPort makes a host drop TCP packets to its agent's port.
func (k *kit) blockPort(host string) (open func()) {
	nft := func(script string) {
		if out, code := k.on(host, "nft '"+script+"'"); code != 0 {
			k.t.Fatal(out)
		}
	}
	nft("add table inet blocked; add chain inet blocked in { type filter hook input priority 0; }; " +
		"add rule inet blocked in iifname != lo tcp dport 7443 drop")
	return func() { nft("delete table inet blocked") }
}

// waitForHealth waits until every host reports that only sick is unhealthy, and shows the container named after it as
// unknown. With an empty reason, all hosts must be healthy and the container must run.
func (k *kit) waitForHealth(sick, reason string) {
	k.t.Helper()
	began := time.Now()
	for _, asked := range k.lab.Hosts() {
		k.waitFor(fmt.Sprintf("%s reports %s with %q", asked, sick, reason), 2*recoveryTimeout, func() error {
			st := k.statusOf(asked)
			for _, h := range st.Hosts {
				if ill := h.Name == sick && reason != ""; h.Healthy == ill ||
					ill && !strings.Contains(h.Unhealthy, reason) {
					return fmt.Errorf("%s: alive %v, healthy %v, reason %q", h.Name, h.Alive, h.Healthy, h.Unhealthy)
				}
			}
			for _, c := range st.Containers {
				if c.Host == sick && (c.State == cluster.Unknown) != (reason != "") {
					return fmt.Errorf("%s is %s", c.Name, c.State)
				}
			}
			return nil
		})
	}
	k.t.Logf("after %.1f s:\n%s\n%s", time.Since(began).Seconds(), k.at(sick, nil, "status").stdout, k.vz("host", "ls"))
}

// waitForCommit waits until a host other than sick commits a change.
func (k *kit) waitForCommit(sick string) {
	k.t.Helper()
	k.waitFor("a change is committed", recoveryTimeout, func() error {
		if r := k.at(k.otherHost(sick), nil, "host", "activate", sick); r.code != 0 {
			return fmt.Errorf("%v", r)
		}
		return nil
	})
}

// TestRepairUnhealthyHosts freezes the leader's file system, and blocks the port of a follower and of the leader.
func TestRepairUnhealthyHosts(t *testing.T) {
	testenv.NeedLong(t)
	k := ownLab(t, "health", 3)
	k.useSmallDisk("host2", "400M")
	k.ensureTemplate("busybox")
	for _, host := range k.lab.Hosts() {
		k.vz("run", "on-"+host, "--template", "busybox", "--ram", "64M", "--disk", "24M", "--cpus", "0.1",
			"--host", host)
	}
	for leader := k.leader(); leader != "host2"; leader = k.leader() {
		k.moveLeadership(leader)
	}
	thaw := k.freezeDisk("host2")
	k.waitForHealth("host2", "disk is stalled")
	k.waitForCommit("host2")
	if out := k.vz("host", "show", "host2"); !strings.Contains(out, "disk is stalled") {
		t.Errorf("host show gives no reason:\n%s", out)
	}
	thaw()
	k.waitForHealth("host2", "")

	for _, leads := range []bool{false, true} {
		sick := k.leader()
		if !leads {
			sick = k.otherHost(sick)
		}
		open := k.blockPort(sick)
		k.waitForHealth(sick, "TCP port")
		k.waitForCommit(sick)
		open()
		k.waitForHealth(sick, "")
	}
}
