package e2e

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"testing"

	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/runtime/sys/fault"
	"github.com/vzcluster/vzcluster/runtime/testenv"
)

// A switch to a snapshot with memory leaves the files, the volumes, the processes and the settings all as they were, or
// all as in the snapshot.
func TestSwitchIsAllOrNothing(t *testing.T) {
	testenv.NeedLong(t)
	c := newCrashLab(t, "switch", 1)
	c.vz("volume", "create", "one", "--size", "16M")
	c.vz("volume", "create", "two")
	c.vz("run", victim, "--template", "busybox", "--ram", "64M", "--disk", "24M", "--hostname", "old",
		"--volume", "one:/one", "--volume", "two:/two")
	const notes = "/root/note /one/note /two/note"
	c.inside(victim, "echo old | tee "+notes+"; hostname old-memory; sleep 3600 </one/note >/dev/null 2>&1 &")
	c.vz("snapshot", "create", victim, "old", "--memory")
	change := func() {
		c.vz("set", victim, "--hostname", "new", "--disk", "20M")
		c.inside(victim, "echo new | tee "+notes+"; hostname new-memory")
	}
	want := func(what, state string, disk int64) {
		t.Helper()
		c.waitFor(what, recoveryTimeout, func() error {
			ct, err := c.victim()
			if err != nil || ct.Operation != "" {
				return fmt.Errorf("the operation has not ended: %w", err)
			}
			r := c.try("exec", victim, "--", "sh", "-c", "sort -u "+notes+"; hostname")
			if r.stdout != state+"\n"+state+"-memory\n" || ct.Hostname != state || ct.Limits.Disk != disk {
				return fmt.Errorf("it has the hostname %s, a disk of %d bytes, and %v", ct.Hostname, ct.Limits.Disk, r)
			}
			return c.checkNoLeftovers(*ct)
		})
	}
	switchWith := func(point string, action fault.Action, flags ...string) result {
		c.arm(roles{localRole: c.entryHost()}, injection{role: localRole, point: point, action: action})
		defer c.disarm()
		return c.try(append([]string{"snapshot", "switch", "-y", victim, "old"}, flags...)...)
	}
	for point, action := range map[string]fault.Action{
		"runc.adopt": fault.Kill, "roots.exchange": fault.Kill, "cgroup.kill": fault.Fail,
		"roots.next": fault.Kill, "roots.volumes": fault.Kill,
	} {
		change()
		switchWith(point, action)
		want(fmt.Sprint(action, " at ", point), "old", 24<<20)
	}

	for _, action := range []fault.Action{fault.Kill, fault.Fail} { // between the layer and the volumes
		change()
		switchWith("roots.exchange", action, "--discard-memory")
		c.waitFor("the boot", recoveryTimeout, func() error {
			if r := c.try("exec", victim, "--", "sh", "-c", "sort -u "+notes); r.stdout != "old\n" {
				return fmt.Errorf("after %s it has %v", action, r)
			}
			return nil
		})
	}

	change()
	ct, err := c.victim()
	if err == nil {
		image := fmt.Sprintf("/var/lib/vzcluster/containers/%d/saved/snapshots/old/memory/inventory.img", ct.ID)
		err = os.Truncate(c.hostPath(ct.Host, image), 0)
	}
	if err != nil {
		t.Fatal(err)
	}
	r := c.try("snapshot", "switch", "-y", victim, "old")
	c.checkFailure(r, 1, []string{"--discard-memory", "nothing was changed"}, "a switch to damaged memory")
	if got := c.inside(victim, "hostname"); got != "new-memory" {
		t.Errorf("right after the failure it has the hostname %q", got)
	}
	want("damaged memory", "new", 20<<20)
	switchWith("runc.prepare", fault.Kill)
	want("damaged memory and a killed agent", "new", 20<<20)
}

// TestSwitchKeepsTheMemoryAfterAFailover restores processes on a new owner that has started nothing since its boot.
func TestSwitchKeepsTheMemoryAfterAFailover(t *testing.T) {
	k := ownLab(t, "switch-ha", 2)
	k.run("web", "busybox", "--host", "host1", "--disk", "32M", "--ha")
	k.waitForText("standby.ready", "events", "web")
	k.vz("failover", "--yes", "web")
	k.inside("web", "echo kept >/dev/shm/note")
	k.vz("snapshot", "create", "web", "s", "--memory")
	k.vz("stop", "--force", "web")
	k.must(k.lab.PowerOff(t.Context(), "host2"))
	k.must(k.lab.Start(t.Context(), "host2"))
	k.eventually("snapshot", "switch", "-y", "web", "s")
	k.wantInside("web", "cat /dev/shm/note", "kept")
}

func TestShutdownKeepsTheMemoryOfASwitch(t *testing.T) {
	c := newCrashLab(t, "switch-off", 1)
	c.vz("run", victim, "--template", "busybox", "--ram", "64M", "--disk", "24M")
	c.inside(victim, "touch /dev/shm/mark")
	c.vz("snapshot", "create", victim, "old", "--memory")
	c.inside(victim, "rm /dev/shm/mark")

	hostOf := roles{localRole: "host1"}
	hold := injection{role: localRole, point: "roots.exchange", action: fault.Hold}
	c.arm(hostOf, hold)
	switched := make(chan result, 1)
	go func() { switched <- c.try("snapshot", "switch", "-y", victim, "old", "--timeout", "5s") }()
	c.awaitHold(hostOf, hold, switched)
	shutDown := make(chan result, 1)
	go func() { shutDown <- c.try("shutdown") }()
	c.waitFor("the beginning of the shutdown", recoveryTimeout, func() error {
		log, err := os.ReadFile(c.lab.Log("host1"))
		if err == nil && !bytes.Contains(log, []byte("shutting down the containers")) {
			err = errors.New("the log does not show it")
		}
		return err
	})
	c.release(hostOf, hold)
	if r := <-shutDown; r.code != 0 {
		t.Fatal(r)
	}
	<-switched

	c.must(c.lab.PowerOff(t.Context(), "host1"))
	c.must(c.lab.Start(t.Context(), "host1"))
	c.awaitState(victim, cluster.Running)
	c.inside(victim, "cat /dev/shm/mark")
}
