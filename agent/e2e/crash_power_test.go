package e2e

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/runtime/sys/fault"
	"github.com/vzcluster/vzcluster/runtime/testenv"
)

// outage is a power loss at one stage.
type outage struct {
	at   injection
	role string
}

func (o outage) String() string {
	return fmt.Sprintf("power of the %s lost at %s", o.role, o.at.point)
}

// TestPowerIsLostDuringMigration powers a host off and on again at each stage of a migration. A container on that host
// is restarted and reports it. A container on the other host continues.
func TestPowerIsLostDuringMigration(t *testing.T) {
	var all []outage
	for _, at := range stages() {
		for _, role := range []string{"source", "target"} {
			all = append(all, outage{at, role})
		}
	}
	campaign[outage]{
		name: "power", sample: 1,
		lab:     func(t *testing.T, name string) *crashLab { return newCrashLab(t, name, 3) },
		runCase: func(c *crashLab, what outage) string { return c.cutPower(what.String(), what.at, what.role) },
	}.run(t, all)
}

// cutPower powers the host of a role off at a failpoint.
func (c *crashLab) cutPower(name string, at injection, role string) string {
	c.t.Helper()
	hostOf := c.assignRoles()
	c.detector.reset()
	defer c.disarm()
	c.arm(hostOf, at)
	op := make(chan string, 1)
	go func() { op <- c.startMigration(hostOf, cluster.ModeLive) }()
	cs := crashCase{scenario: scenario{name: name}, injection: at}
	if !c.awaitPoint(hostOf, cs, op) {
		c.release(hostOf, at)
		return c.waitForOutcome(name, stableTime) + ", not reached"
	}
	if err := c.lab.PowerOff(c.t.Context(), hostOf[role]); err != nil {
		c.t.Fatal(err)
	}
	c.release(hostOf, at)
	if err := c.lab.Start(c.t.Context(), hostOf[role]); err != nil {
		c.t.Fatal(err)
	}
	return c.waitForOutcome(name, stableTime)
}

// TestSystemdContainerUnderFaults runs a part of the crash matrix with a container that has systemd and services.
func TestSystemdContainerUnderFaults(t *testing.T) {
	testenv.NeedLong(t)
	campaign[crashCase]{
		name:    "systemd",
		lab:     func(t *testing.T, name string) *crashLab { return newCrashLabOf(t, name, 3, debian) },
		runCase: func(c *crashLab, what crashCase) string { return c.runCase(what, stableTime) },
	}.run(t, systemdCases())
}

// systemdCases returns all faults at the failpoints where systemd makes a difference: those of CRIU and those around
// the commit.
func systemdCases() (all []crashCase) {
	for _, at := range []injection{
		{role: "source", point: "criu.started"},
		{role: "source", point: "criu.dump.post-dump"},
		{role: "source", point: "source.assert"},
		{role: "target", point: "criu.started"},
		{role: "target", point: "criu.restore.setup-namespaces"},
		{role: "target", point: "criu.restore.pre-resume"},
		{role: "target", point: "target.held"},
		{role: "target", point: "target.committed"},
		{role: "target", point: "target.resuming"},
		{role: "target", point: "network.open"},
	} {
		all = append(all, withActions(crashCase{scenario: scenarios()[0], injection: at})...)
	}
	return all
}

// TestRestoredAgainAfterTheCommit kills the held copy, and the target's agent just after the commit. The
// container must keep its memory and its connection.
func TestRestoredAgainAfterTheCommit(t *testing.T) {
	c := newCrashLabOf(t, "again", 3, debian)
	// The action has no effect; the failpoint only has to be reached.
	again := crashCase{scenario: restoreAgainScenario(), injection: injection{"target", "target.retry", 1, fault.Slow}}
	for range sized(1, 2) {
		if outcome := c.runCase(again, stableTime); outcome != "continued" {
			t.Errorf("the outcome is %s", outcome)
		}
	}
}

// TestLogReplayDoesNotConnectHeldCopy restarts an agent, which replays the raft log from when the container ran on its
// host. If the agent mistook the held copy for that container and connected it, the kernel would acknowledge data that
// no process ever reads.
func TestLogReplayDoesNotConnectHeldCopy(t *testing.T) {
	c := newCrashLab(t, "past", 3)
	first := c.assignRoles()
	c.hosts = []string{first["source"], first["target"]}
	c.runCase(crashCase{}, stableTime)
	// First this migration's entry, then the replayed entry of the first one.
	hostOf, past := c.assignRoles(), injection{"target", "raft.committed.BeginMigration", 2, fault.Hold}
	for _, h := range []injection{{"target", "target.committed", 1, fault.Kill}, past} {
		c.arm(hostOf, h)
	}
	// Without the applied position, which a power cut can lose, the agent has no last known state to hide the replay.
	if out, code := c.on(hostOf["target"], "rm /var/lib/vzcluster/raft/applied"); code != 0 {
		t.Fatal(out)
	}
	op := make(chan string, 1)
	go func() { op <- c.startMigration(hostOf, cluster.ModeLive) }()
	if !c.awaitPoint(hostOf, crashCase{injection: past}, op) {
		t.Fatal("the agent did not replay the first migration")
	}
	// The client retransmits meanwhile.
	watch := fmt.Sprintf("cd /sys/class/net/vz%d && for i in $(seq 40); do sleep 0.1; ls; done", c.id)
	if out, code := c.on(hostOf["target"], watch); code != 0 || strings.Contains(out, "brport") {
		t.Errorf("the port of the held copy is open, or gone: code %d", code)
	}
	c.disarm()
	if outcome := c.waitForOutcome("a migration back", stableTime); outcome != "continued" {
		t.Error(outcome)
	}
}

// TestCopyIsKilledDuringRestore kills the copy that CRIU is restoring. In a post-copy migration the memory guard does
// that when the agent dies, and the agent does it when the source dies. CRIU may then wait forever, and the cleanup
// must not wait for it.
func TestCopyIsKilledDuringRestore(t *testing.T) {
	testenv.NeedLong(t)
	c := newCrashLab(t, "under", 3)
	for point, orphan := range map[string]bool{
		"criu.restore.pre-resume": true, "criu.restore.post-setup-namespaces": false,
	} {
		hostOf, h := c.assignRoles(), injection{"target", point, 1, fault.Hold}
		c.arm(hostOf, h)
		op := make(chan string, 1)
		go func() { op <- c.startMigration(hostOf, cluster.ModeLive) }()
		if !c.awaitPoint(hostOf, crashCase{injection: h}, op) {
			t.Fatalf("%s is not reached", h)
		}
		c.killInit(hostOf["target"])
		if orphan {
			if err := c.lab.Kill(t.Context(), hostOf["target"], false); err != nil {
				t.Fatal(err)
			}
		} else {
			c.waitFor("init has exited", recoveryTimeout, func() error {
				if left := c.initPIDs(hostOf["target"], c.id); len(left) > 0 {
					return fmt.Errorf("got %v", left)
				}
				return nil
			})
		}
		c.release(hostOf, h)
		// shorter than the timeout for a CRIU that is only slow
		c.waitFor(point+": the target has cleaned up", 15*time.Second, func() error {
			if left := c.leftMigrations(hostOf["target"]); len(left) > 0 {
				return fmt.Errorf("found %v", left)
			}
			return nil
		})
		if outcome := c.waitForOutcome(point, stableTime); outcome != "continued" {
			t.Errorf("%s: the outcome is %s", point, outcome)
		}
	}
}
