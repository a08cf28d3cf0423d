package e2e

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/runtime/sys/fault"
	"github.com/vzcluster/vzcluster/runtime/testenv"
)

// scenario is a kind of migration into which faults are injected. It may already contain faults of its own.
type scenario struct {
	copyDies   bool // the target's copy is killed while the first injection holds the migration
	name       string
	mode       string
	injections []injection
	dead       bool // the container's processes are killed while it is frozen
}

func scenarios() []scenario {
	return []scenario{
		{name: "live"},
		{name: "aborted", injections: []injection{{"target", "target.held", 1, fault.Fail}}},
		{name: "source dies", injections: []injection{{"source", "source.assert", 1, fault.Kill}}},
		{name: "source dies late", injections: []injection{{"source", "source.resumed", 1, fault.Kill}}},
		{name: "target fails late", injections: []injection{{"target", "target.committed", 1, fault.Fail}}},
		{name: "target dies", injections: []injection{{"target", "target.restore", 1, fault.Kill}}},
		{name: "target dies late", injections: []injection{{"target", "target.committed", 1, fault.Kill}}},
		restoreAgainScenario(),
		{name: "post-copy", mode: cluster.ModePostCopy},
		{name: "near-live", mode: cluster.ModeNearLive},
		{name: "offline", mode: cluster.ModeOffline},
		{
			name: "memory lost", dead: true,
			injections: []injection{
				{"source", "source.assert", 1, fault.Hold}, {"target", "target.held", 1, fault.Fail},
			},
		},
	}
}

// restoreAgainScenario kills the held copy, and the target's agent after the commit. The copy must be restored again.
func restoreAgainScenario() scenario {
	return scenario{
		name: "target loses its copy", copyDies: true,
		injections: []injection{
			{"target", "target.commit", 1, fault.Hold}, {"target", "target.committed", 1, fault.Kill},
		},
	}
}

// crashCase is one fault in one scenario.
type crashCase struct {
	scenario  scenario
	injection injection
	what      string // what the test does while the failpoint is held; empty: nothing
}

func (c crashCase) String() string {
	text := c.scenario.name + ": " + c.injection.String()
	if c.what != "" {
		text += " " + c.what
	}
	return text
}

// allows reports whether an outcome is acceptable. Memory and connections must survive all other faults.
func (c crashCase) allows(outcome string, hostOf roles, owner string) bool {
	h := c.injection
	switch {
	case outcome == "continued":
		return true
	case c.scenario.mode == cluster.ModeOffline || c.scenario.mode == cluster.ModeNearLive:
		wasAborted := outcome == "restarted" && owner == hostOf["source"]
		return outcome == "connection lost" || wasAborted
	case h.action == fault.Child && strings.HasPrefix(h.point, "criu.dump."):
		return true
	case c.scenario.mode == cluster.ModePostCopy: // the process that fetches the memory dies after the commit
		ended := hostOf[h.role] == hostOf["target"] && h.action == fault.Kill ||
			h.action == fault.Hold && hostOf["leader"] == hostOf["target"]
		return outcome == "restarted" && ended && owner == hostOf["target"]
	}
	return outcome == "restarted" && c.scenario.dead
}

// runCase migrates the container once in a scenario with one more fault, and waits until the cluster has recovered.
func (c *crashLab) runCase(cs crashCase, stable time.Duration) (outcome string) {
	c.t.Helper()
	hostOf := c.assignRoles()
	c.detector.reset()
	defer c.disarm()
	for _, h := range cs.scenario.injections {
		c.arm(hostOf, h)
	}
	if cs.injection.point != "" {
		c.arm(hostOf, cs.injection)
	}
	op := make(chan string, 1)
	go func() { op <- c.startMigration(hostOf, cs.scenario.mode) }()
	if cs.scenario.dead || cs.scenario.copyDies {
		c.killWhileFrozen(hostOf, cs)
	}
	reached := c.awaitPoint(hostOf, cs, op)
	if cs.injection.action == fault.Hold {
		_ = os.Remove(c.failpointFile(hostOf, cs.injection)) // hold nothing from now on
		if reached = reached || c.reached(hostOf, cs.injection); reached {
			c.killLeaderWhileHeld(hostOf, cs)
		}
	}
	outcome = c.waitForOutcome(cs.String(), stable)
	if owner, _ := c.detector.latest(); !cs.allows(outcome, hostOf, owner) {
		c.t.Fatalf("%s: unacceptable outcome: %s\n%s", cs, outcome, c.evidence())
	}
	if !reached && cs.injection.point != "" && !c.reached(hostOf, cs.injection) {
		outcome += ", not reached"
	}
	return outcome
}

// awaitPoint waits until the case's failpoint is reached or the migration has finished.
func (c *crashLab) awaitPoint(hostOf roles, cs crashCase, started <-chan string) (reached bool) {
	c.t.Helper()
	op, known, over := "", false, time.Time{}
	c.waitFor(cs.String()+": the failpoint is reached or the migration finishes", 2*recoveryTimeout, func() error {
		if cs.injection.point != "" && c.reached(hostOf, cs.injection) {
			reached = true
			return nil
		}
		if !known {
			select {
			case op = <-started:
				known = true
			default:
				return fmt.Errorf("the migration has not started")
			}
		}
		if !c.operationDone(hostOf, op) {
			over = time.Time{}
			return fmt.Errorf("operation %q is still running", op)
		}
		if cs.injection.point == "" {
			return nil
		}
		if _, err := c.checkSettled(); err != nil { // the cleanup has failpoints too
			over = time.Time{}
			return err
		}
		if over.IsZero() {
			over = time.Now()
		}
		if time.Since(over) < longStableTime {
			return fmt.Errorf("operation %q has just ended", op)
		}
		return nil
	})
	return reached || cs.injection.point != "" && c.reached(hostOf, cs.injection)
}

// killWhileFrozen kills the container's processes while it is frozen.
func (c *crashLab) killWhileFrozen(hostOf roles, cs crashCase) {
	at := cs.scenario.injections[0]
	deadline := time.After(2 * recoveryTimeout)
	for !c.reached(hostOf, at) {
		select {
		case <-deadline:
			return // the other fault came first
		case <-time.After(5 * time.Millisecond):
		}
		if cs.injection.point != "" && c.reached(hostOf, cs.injection) {
			return
		}
	}
	if cs.scenario.copyDies {
		c.killHeldCopy(hostOf["target"])
	} else {
		c.killInit(hostOf["source"])
	}
	_ = os.Remove(c.failpointFile(hostOf, at) + fault.Reached)
}

// killHeldCopy kills all processes of a frozen copy and waits for their end. On cgroup v1 that takes a thaw.
func (c *crashLab) killHeldCopy(host string) {
	c.on(host, fmt.Sprintf(`cd /sys/fs/cgroup; if cd freezer/vz/%[1]d 2>/dev/null; then
			kill -9 $(cat cgroup.procs); echo THAWED > freezer.state
		else cd vz/%[1]d && echo 1 > cgroup.kill || exit; fi
		for i in $(seq 500); do [ -n "$(find . -name cgroup.procs -exec cat {} +)" ] || break; sleep 0.01; done`, c.id))
}

// killLeaderWhileHeld kills the leader's agent and then releases the failpoint.
func (c *crashLab) killLeaderWhileHeld(hostOf roles, cs crashCase) {
	c.t.Helper()
	if err := c.lab.Kill(c.t.Context(), hostOf["leader"], false); err != nil {
		c.t.Fatal(err)
	}
	_ = os.Remove(c.failpointFile(hostOf, cs.injection) + fault.Reached) // the leader may be the host that waited
}

// A crash before the commit leaves the container on the source, and one after it on the target. Either way it keeps its
// memory and its connection.
func TestCrashOnEachSideOfTheCommit(t *testing.T) {
	c := newCrashLab(t, "sides", 3)
	for _, side := range []struct {
		crash injection
		moves bool
	}{
		{injection{"source", "source.assert", 1, fault.Kill}, false},
		{injection{"target", "target.committed", 1, fault.Kill}, true},
	} {
		before := c.copies(c.id)
		crash := crashCase{scenario: scenario{name: "live"}, injection: side.crash}
		if outcome := c.runCase(crash, stableTime); outcome != "continued" {
			t.Errorf("%s: the outcome is %s", crash, outcome)
		}
		after := c.copies(c.id)
		if moved := !slices.Equal(before, after); moved != side.moves {
			t.Errorf("%s: the container ran on %v, and runs on %v", crash, before, after)
		}
	}
}

// tracePoints runs scenarios without further faults and lists the failpoints that the hosts pass, with the first
// passages of each.
func (c *crashLab) tracePoints(these []scenario) (all []crashCase, points []string) {
	c.t.Helper()
	seen := map[string]int{} // role and failpoint -> highest passage listed
	for _, s := range these {
		hostOf := c.assignRoles()
		for _, h := range c.lab.Hosts() {
			if err := os.WriteFile(filepath.Join(c.lab.FaultDir(h), fault.Trace), nil, 0o600); err != nil {
				c.t.Fatal(err)
			}
		}
		traced := func(host string) []string {
			b, _ := os.ReadFile(filepath.Join(c.lab.FaultDir(host), fault.Trace))
			return strings.Fields(string(b))
		}
		lines := map[string][]string{}
		c.runTraced(s, func() {
			for _, role := range []string{"source", "target", "leader"} {
				lines[role] = traced(hostOf[role])
			}
		})
		for _, role := range []string{"source", "target", "leader"} {
			count := map[string]int{}
			for _, p := range lines[role] {
				count[p]++
				place := role + p
				// These have different consequences in each mode.
				if s.mode == cluster.ModePostCopy || strings.HasPrefix(p, role+".") {
					place += s.mode
				}
				if n := count[p]; belongsToRole(role, p) && n <= maxPassages && n > seen[place] {
					seen[place] = n
					all = append(all, crashCase{scenario: s, injection: injection{role: role, point: p, passage: n}})
					if !slices.Contains(points, p) {
						points = append(points, p)
					}
				}
			}
		}
	}
	return all, points
}

// checkMaxDowntime holds the target before the restore. The container must resume on the source when --max-downtime is
// exceeded.
func (c *crashLab) checkMaxDowntime() {
	hostOf, h := c.assignRoles(), injection{role: "target", point: "target.restore", action: fault.Hold}
	c.arm(hostOf, h)
	defer c.disarm()
	c.checkFailure(c.try("migrate", c.name, hostOf["target"], "--max-downtime", "3s"), 7,
		[]string{"the container was frozen for", "limit is 3s"}, "a migration that takes too long")
	c.client.waitForProgress() // while the target is still held
	c.t.Logf("the downtime was %.0f ms", c.client.latest().GapMS)
	c.release(hostOf, h)
	if outcome := c.waitForOutcome("a migration that takes too long", stableTime); outcome != "continued" ||
		c.show(c.name).Host != hostOf["source"] {
		c.t.Errorf("the outcome is %s on %s", outcome, c.show(c.name).Host)
	}
}

// belongsToRole reports whether a failpoint matters for a role. A starting agent passes the raft failpoints for every
// entry that it replays.
func belongsToRole(role, point string) bool {
	if !strings.HasPrefix(point, "raft.") {
		return role != "leader"
	}
	return role == "leader" && (strings.HasSuffix(point, "Migration") || strings.HasSuffix(point, "ReportContainer"))
}

// maxPassages is how many passages of one failpoint in one migration get a fault.
const maxPassages = 2

func (c *crashLab) runTraced(s scenario, before func()) {
	c.t.Helper()
	hostOf := c.assignRoles()
	defer c.disarm()
	c.detector.reset()
	for _, h := range s.injections {
		c.arm(hostOf, h)
	}
	op := make(chan string, 1)
	go func() { op <- c.startMigration(hostOf, s.mode) }()
	cs := crashCase{scenario: s}
	if s.dead || s.copyDies {
		c.killWhileFrozen(hostOf, cs)
	}
	c.awaitPoint(hostOf, cs, op)
	c.t.Logf("scene %q: %s", s.name, c.waitForOutcome("scene "+s.name, stableTime))
	before()
}

// stableTime is how long a container must be healthy before it counts as recovered.
const stableTime = 200 * time.Millisecond

// withActions returns one case for each fault that makes sense at a failpoint.
func withActions(p crashCase) (all []crashCase) {
	add := func(a fault.Action, what string) {
		next := p
		next.injection.action, next.what = a, what
		all = append(all, next)
	}
	if committed := strings.HasPrefix(p.injection.point, "raft.committed") ||
		strings.HasPrefix(p.injection.point, "raft.applied"); !committed {
		add(fault.Fail, "")
	}
	add(fault.Kill, "")
	add(fault.Stall, "")
	if p.injection.role != "leader" {
		add(fault.Hold, "and the leader is killed")
	}
	if strings.HasPrefix(p.injection.point, "criu.") {
		add(fault.Child, "")
		add(fault.Slow, "")
	}
	return all
}

// TestCrashMatrix injects faults at every failpoint of a migration: three rounds of all combinations, or a sample. See
// campaign.
func TestCrashMatrix(t *testing.T) {
	requireLab(t)
	these := scenarios()
	if !testenv.Long() {
		these = []scenario{these[0], these[1+seededRandom(t).IntN(len(these)-1)]}
	}
	var places, all []crashCase
	t.Run("points", func(t *testing.T) {
		var names []string
		c := newCrashLab(t, "points", 3)
		c.subtest(c.checkMaxDowntime)
		places, names = c.tracePoints(these)
		if len(names) < 45 {
			t.Errorf("only %d failpoints were passed: %v", len(names), names)
		}
		t.Logf("%d points at %d places: %s", len(names), len(places), strings.Join(names, " "))
	})
	for _, p := range places {
		all = append(all, withActions(p)...)
	}
	t.Logf("%d combinations", len(all))
	campaign[crashCase]{
		name: "crash", rounds: 3, sample: 5,
		lab:     func(t *testing.T, name string) *crashLab { return newCrashLab(t, name, 3) },
		runCase: func(c *crashLab, what crashCase) string { return c.runCase(what, stableTime) },
	}.run(t, all)
}

// sampleTime is how long the sample of a campaign may take. It shares the machine with two other tests.
const sampleTime = 75 * time.Second

// killInit kills a host's copy of the container without involving its agent.
func (c *crashLab) killInit(host string) {
	for _, pid := range c.initPIDs(host, c.id) {
		p, err := os.FindProcess(pid)
		if err == nil {
			_ = p.Kill()
		}
	}
}
