package e2e

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/agent/lab"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/runtime/sys/fault"
	"github.com/vzcluster/vzcluster/runtime/sys/wait"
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

// blockPort makes a host drop TCP packets to the port of the agents. The hook is "input" or "output".
func (k *kit) blockPort(host, hook string) (open func()) {
	nft := func(script string) {
		if out, code := k.on(host, "nft '"+script+"'"); code != 0 {
			k.t.Fatal(out)
		}
	}
	nft("add table inet blocked; add chain inet blocked port { type filter hook " + hook + " priority 0; }; " +
		"add rule inet blocked port iifname != lo oifname != lo tcp dport 7443 drop")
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
		open := k.blockPort(sick, "input")
		k.waitForHealth(sick, "TCP port")
		k.waitForCommit(sick)
		open()
		k.waitForHealth(sick, "")
	}
}

// TestRepairUnhealthyFollower blocks the outgoing connections of a host, then the incoming ones of both hosts, and
// then makes its state machine hang.
func TestRepairUnhealthyFollower(t *testing.T) {
	testenv.NeedLong(t)
	k := ownLab(t, "follower", 2, func(o *lab.Options) { o.Faults = true })
	k.run("web", "busybox", "--host", "host2")
	k.inside("web", "echo kept >/dev/shm/note")
	wantRepaired := func(snapshot string) {
		t.Helper()
		k.waitForHealth("host2", "")
		k.vz("snapshot", "create", "web", snapshot)
		k.wantInside("web", "cat /dev/shm/note", "kept")
	}

	open := k.blockPort("host2", "output")
	k.waitForHealth("host2", "it cannot connect to the leader")
	open()
	wantRepaired("outgoing")

	open = k.blockPort("host2", "input")
	openLeader := k.blockPort("host1", "input")
	k.waitForHealth("host2", "it has no connection to the leader")
	open()
	k.waitForHealth("host2", "it cannot connect to the leader")
	openLeader()
	wantRepaired("both")

	failpoint := filepath.Join(k.lab.FaultDir("host2"), "raft.committed.SetContainer")
	k.must(os.WriteFile(failpoint, []byte(fault.Hold), 0o600))
	k.try("set", "web", "--description", "changed")
	k.waitForHealth("host2", "it does not apply the changes")
	k.restartAgent("host2")
	wantRepaired("restarted")
}

// TestRepairFailedDiskOfTheLeader makes the leader's file system read-only, so that it cannot store the next term.
func TestRepairFailedDiskOfTheLeader(t *testing.T) {
	testenv.NeedLong(t)
	k := ownLab(t, "failed-disk", 3)
	images := map[string]string{}
	for _, host := range k.lab.Hosts() {
		images[host] = k.moveDataDirectory(host)
	}
	k.waitForMembers(k.lab.Hosts())
	sick := k.leader()
	k.run("web", "busybox", "--host", sick, "--disk", "32M", "--wait-for-capacity")
	k.awaitState("web", cluster.Running)
	k.inside("web", "echo kept >/note; sync -f /")

	k.breakFileSystem(sick, ownDisk)
	k.waitForCommit(sick)
	k.waitForHealth(sick, "its disk fails")

	k.must(k.lab.PowerOff(t.Context(), sick))
	started := wait.Async(func() error { return k.lab.Start(t.Context(), sick) })
	k.waitFor("the agent waits for its disk", recoveryTimeout, func() error {
		if r := k.at(sick, nil, "status"); !strings.Contains(r.String(), "nothing is mounted") {
			return fmt.Errorf("%v", r)
		}
		return nil
	})
	k.mustOn(sick, "e2fsck -y "+images[sick]+" || test $? = 1") // 1: it has corrected errors
	k.mustOn(sick, "mount --mkdir -o loop "+images[sick]+" "+ownDisk)
	k.must(started())
	k.waitForHealth(sick, "")
	k.eventually("start", "web")
	k.eventually("exec", "web", "--", "touch", "/new")
	k.wantInside("web", "cat /note", "kept")
}
