package e2e

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/runtime/fault"
)

// outage is a loss of power at a stage.
type outage struct {
	at   harm
	role string
}

func (o outage) String() string {
	return fmt.Sprintf("power of the %s lost at %s", o.role, o.at.point)
}

// TestPowerIsLostDuringMigration switches a host of a move off at each of its stages, and on again a little later. What
// ran there has lost its memory and says so; what ran on the other host goes on.
func TestPowerIsLostDuringMigration(t *testing.T) {
	var all []outage
	for _, at := range stages() {
		for _, role := range []string{"source", "target"} {
			all = append(all, outage{at, role})
		}
	}
	campaign[outage]{
		name: "power", sample: 2, share: 0.07,
		lab:  func(t *testing.T, name string) *crashLab { return newCrashLab(t, name, 3) },
		play: func(c *crashLab, what outage) string { return c.blackOut(what.String(), what.at, what.role) },
	}.run(t, all)
}

// blackOut switches the host of a role off at a point.
func (c *crashLab) blackOut(name string, at harm, role string) string {
	c.t.Helper()
	who := c.cast()
	c.witness.fresh()
	defer c.disarm()
	c.arm(who, at)
	op := make(chan string, 1)
	go func() { op <- c.move(who, cluster.ModeLive) }()
	cs := crashCase{scene: scene{name: name}, harm: at}
	if !c.awaitPoint(who, cs, op) {
		c.letGo(who, at)
		return c.settles(name, calm) + ", not reached"
	}
	if err := c.lab.PowerOff(c.t.Context(), who[role]); err != nil {
		c.t.Fatal(err)
	}
	c.letGo(who, at)
	if err := c.lab.Start(c.t.Context(), who[role]); err != nil {
		c.t.Fatal(err)
	}
	return c.settles(name, calm)
}

// TestSystemdContainerUnderFaults plays some of the matrix with a container that has systemd and services in it.
func TestSystemdContainerUnderFaults(t *testing.T) {
	campaign[crashCase]{
		name: "systemd", sample: 3, share: 0.08,
		lab:  func(t *testing.T, name string) *crashLab { return newCrashLabOf(t, name, 3, debian) },
		play: func(c *crashLab, what crashCase) string { return c.play(what, calm) },
	}.run(t, systemdCases())
}

// systemdCases are all faults at the points at which such a container differs: CRIU's, and those around the hand-over.
func systemdCases() (all []crashCase) {
	for _, at := range []harm{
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
		all = append(all, actions(crashCase{scene: scenes()[0], harm: at})...)
	}
	return all
}

// TestRestoredAgainAfterTheCommit: that the commit overlaps the end of the restore costs neither memory nor connection if the target's agent dies
// in between.
func TestRestoredAgainAfterTheCommit(t *testing.T) {
	c := newCrashLabOf(t, "again", 3, debian)
	again := crashCase{scene: unfilled(), harm: harm{"target", "target.again", 1, fault.Slow}} // there is nothing to slow down: it must be passed
	for range 2 {
		if outcome := c.play(again, calm); outcome != "goes on" {
			t.Errorf("it %s", outcome)
		}
	}
}

// TestThePastOpensNoHeldCopy: the replica of a restarted agent passes the time when the container ran on its host. If the held copy were taken
// for that one and connected, its kernel would acknowledge what no process is ever going to read.
func TestThePastOpensNoHeldCopy(t *testing.T) {
	c := newCrashLab(t, "past", 3)
	first := c.cast()
	c.hosts = []string{first["source"], first["target"]}
	c.play(crashCase{}, calm)
	who, past := c.cast(), harm{"target", "raft.committed.BeginMigration", 2, fault.Hold} // this move's, then the first one's again
	for _, h := range append(unfilled().harms, past) {
		c.arm(who, h)
	}
	op := make(chan string, 1)
	go func() { op <- c.move(who, cluster.ModeLive) }()
	if !c.awaitPoint(who, crashCase{harm: past}, op) {
		t.Fatal("the replica has not passed its past")
	}
	watch := fmt.Sprintf("cd /sys/class/net/vz%d && for i in $(seq 40); do sleep 0.1; ls; done", c.id) // the client repeats itself meanwhile
	if out, code := c.on(who["target"], watch); code != 0 || strings.Contains(out, "brport") {
		t.Errorf("the port of the held copy is open, or gone: code %d", code)
	}
	c.disarm()
	if outcome := c.settles("a move back", calm); outcome != "goes on" {
		t.Error(outcome)
	}
}

// TestTheCopyIsEndedUnderCriu: in a post-copy that is done by the guard when the agent dies, and by the agent when the source does. CRIU
// may wait for ever then, and with it whoever clears up.
func TestTheCopyIsEndedUnderCriu(t *testing.T) {
	c := newCrashLab(t, "under", 3)
	for point, orphan := range map[string]bool{"criu.restore.pre-resume": true, "criu.restore.post-setup-namespaces": false} {
		who, h := c.cast(), harm{"target", point, 1, fault.Hold}
		c.arm(who, h)
		op := make(chan string, 1)
		go func() { op <- c.move(who, cluster.ModeLive) }()
		if !c.awaitPoint(who, crashCase{harm: h}, op) {
			t.Fatalf("%s is not reached", h)
		}
		c.killInit(who["target"])
		if orphan {
			if err := c.lab.Kill(t.Context(), who["target"], false); err != nil {
				t.Fatal(err)
			}
		} else {
			c.until("its init has ended", c.within, func() error {
				if left := c.inits(who["target"], c.id); len(left) > 0 {
					return fmt.Errorf("it is %v", left)
				}
				return nil
			})
		}
		c.letGo(who, h)
		c.until(point+": it is cleared up", 15*time.Second, func() error { // less than the patience with a CRIU that is merely slow
			if left := c.leftMigrations(who["target"]); len(left) > 0 {
				return fmt.Errorf("there is %v", left)
			}
			return nil
		})
		if outcome := c.settles(point, calm); outcome != "goes on" {
			t.Errorf("%s: it %s", point, outcome)
		}
	}
}
