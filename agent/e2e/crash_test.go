package e2e

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/runtime/fault"
)

// scenario is a kind of migration into which faults are injected. It may already contain faults of its own.
type scene struct {
	name  string
	mode  string
	harms []harm
	dead  bool // the container's processes are killed while it is frozen
}

func scenes() []scene {
	return []scene{
		{name: "live"},
		{name: "aborted", harms: []harm{{"target", "target.held", 1, fault.Fail}}},
		{name: "source dies", harms: []harm{{"source", "source.assert", 1, fault.Kill}}},
		{name: "source dies late", harms: []harm{{"source", "source.resumed", 1, fault.Kill}}},
		{name: "target fails late", harms: []harm{{"target", "target.committed", 1, fault.Fail}}},
		{name: "target dies", harms: []harm{{"target", "target.restore", 1, fault.Kill}}},
		{name: "target dies late", harms: []harm{{"target", "target.committed", 1, fault.Kill}}},
		unfilled(),
		{name: "post-copy", mode: cluster.ModePostCopy},
		{name: "near-live", mode: cluster.ModeNearLive},
		{name: "offline", mode: cluster.ModeOffline},
		{name: "memory lost", dead: true, harms: []harm{{"source", "source.assert", 1, fault.Hold}, {"target", "target.held", 1, fault.Fail}}},
	}
}

// restoreAgainScenario kills the target after the commit, before the copy has all its memory. The copy must be restored
// again.
func unfilled() scene {
	return scene{name: "target dies unfilled", harms: []harm{{"target", "target.filling", 1, fault.Hold}, {"target", "target.committed", 1, fault.Kill}}}
}

// crashCase is one fault in one scenario.
type crashCase struct {
	scene scene
	harm  harm
	what  string // what the test does while the failpoint is held; empty: nothing
}

func (c crashCase) String() string {
	text := c.scene.name + ": " + c.harm.String()
	if c.what != "" {
		text += " " + c.what
	}
	return text
}

// allows reports whether an outcome is acceptable. Memory and connections must survive all other faults.
func (c crashCase) mayCost(outcome string, who cast, owner string) bool {
	h := c.harm
	switch {
	case outcome == "goes on":
		return true
	case c.scene.mode == cluster.ModeOffline || c.scene.mode == cluster.ModeNearLive:
		return outcome == "connection lost"
	case h.action == fault.Child && strings.HasPrefix(h.point, "criu.dump."):
		return true
	case c.scene.mode == cluster.ModePostCopy: // the process that fetches the memory dies after the commit
		ended := who[h.role] == who["target"] && h.action == fault.Kill || h.action == fault.Hold && who["leader"] == who["target"]
		return outcome == "restarted" && ended && owner == who["target"]
	}
	return outcome == "restarted" && c.scene.dead
}

// runCase migrates the container once in a scenario with one more fault, and waits until the cluster has recovered.
func (c *crashLab) play(cs crashCase, calm time.Duration) (outcome string) {
	c.t.Helper()
	who := c.cast()
	c.witness.fresh()
	defer c.disarm()
	for _, h := range cs.scene.harms {
		c.arm(who, h)
	}
	if cs.harm.point != "" {
		c.arm(who, cs.harm)
	}
	op := make(chan string, 1)
	go func() { op <- c.move(who, cs.scene.mode) }()
	if cs.scene.dead {
		c.endMemory(who, cs)
	}
	reached := c.awaitPoint(who, cs, op)
	if cs.harm.action == fault.Hold {
		_ = os.Remove(c.file(who, cs.harm)) // hold nothing from now on
		if reached = reached || c.reached(who, cs.harm); reached {
			c.whileHeld(who, cs)
		}
	}
	outcome = c.settles(cs.String(), calm)
	if owner, _ := c.witness.latest(); !cs.mayCost(outcome, who, owner) {
		c.t.Fatalf("%s: unacceptable outcome: %s\n%s", cs, outcome, c.evidence())
	}
	if !reached && cs.harm.point != "" && !c.reached(who, cs.harm) {
		outcome += ", not reached"
	}
	return outcome
}

// awaitPoint waits until the case's failpoint is reached or the migration has finished.
func (c *crashLab) awaitPoint(who cast, cs crashCase, begun <-chan string) (reached bool) {
	c.t.Helper()
	op, known, over := "", false, time.Time{}
	c.until(cs.String()+": the failpoint is reached or the migration finishes", 2*c.within, func() error {
		if cs.harm.point != "" && c.reached(who, cs.harm) {
			reached = true
			return nil
		}
		if !known {
			select {
			case op = <-begun:
				known = true
			default:
				return fmt.Errorf("the migration has not started")
			}
		}
		if !c.ended(who, op) {
			over = time.Time{}
			return fmt.Errorf("operation %q is still running", op)
		}
		if cs.harm.point == "" {
			return nil
		}
		if _, err := c.settled(); err != nil { // the cleanup has failpoints too
			over = time.Time{}
			return err
		}
		if over.IsZero() {
			over = time.Now()
		}
		if time.Since(over) < aftermath {
			return fmt.Errorf("operation %q has just ended", op)
		}
		return nil
	})
	return reached || cs.harm.point != "" && c.reached(who, cs.harm)
}

// killWhileFrozen kills the container's processes while it is frozen.
func (c *crashLab) endMemory(who cast, cs crashCase) {
	at := cs.scene.harms[0]
	deadline := time.After(2 * c.within)
	for !c.reached(who, at) {
		select {
		case <-deadline:
			return // the other fault came first
		case <-time.After(5 * time.Millisecond):
		}
		if cs.harm.point != "" && c.reached(who, cs.harm) {
			return
		}
	}
	c.killInit(who["source"])
	_ = os.Remove(c.file(who, at) + fault.Reached)
}

// killLeaderWhileHeld kills the leader's agent and then releases the failpoint.
func (c *crashLab) whileHeld(who cast, cs crashCase) {
	c.t.Helper()
	if err := c.lab.Kill(c.t.Context(), who["leader"], false); err != nil {
		c.t.Fatal(err)
	}
	_ = os.Remove(c.file(who, cs.harm) + fault.Reached) // the leader may be the host that waited
}

// tracePoints runs scenarios without further faults and lists the failpoints that the hosts pass, with the first
// passages of each.
func (c *crashLab) passages(these []scene) (all []crashCase, points []string) {
	c.t.Helper()
	seen := map[string]int{} // role and failpoint -> highest passage listed
	for _, s := range these {
		who := c.cast()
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
		c.playTraced(s, func() {
			for _, role := range []string{"source", "target", "leader"} {
				lines[role] = traced(who[role])
			}
		})
		for _, role := range []string{"source", "target", "leader"} {
			count := map[string]int{}
			for _, p := range lines[role] {
				count[p]++
				place := role + p
				if s.mode == cluster.ModePostCopy || strings.HasPrefix(p, role+".") { // these have different consequences in each mode
					place += s.mode
				}
				if n := count[p]; ofMove(role, p) && n <= mostPassages && n > seen[place] {
					seen[place] = n
					all = append(all, crashCase{scene: s, harm: harm{role: role, point: p, passage: n}})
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
func (c *crashLab) takesTooLong() {
	who, h := c.cast(), harm{role: "target", point: "target.restore", action: fault.Hold}
	c.arm(who, h)
	defer c.disarm()
	c.isRefusal(c.try("migrate", c.name, who["target"], "--max-downtime", "3s"), 7, []string{"the container was frozen for", "limit is 3s"}, "a move that takes too long")
	c.client.goesOn() // while the target is still held
	c.t.Logf("the downtime was %.0f ms", c.client.now().GapMS)
	c.letGo(who, h)
	if outcome := c.settles("a move that takes too long", calm); outcome != "goes on" || c.show(c.name).Host != who["source"] {
		c.t.Errorf("it %s on %s", outcome, c.show(c.name).Host)
	}
}

// belongsToRole reports whether a failpoint matters for a role. A starting agent passes the raft failpoints for every
// entry that it replays.
func ofMove(role, point string) bool {
	if !strings.HasPrefix(point, "raft.") {
		return role != "leader"
	}
	return role == "leader" && (strings.HasSuffix(point, "Migration") || strings.HasSuffix(point, "ReportContainer"))
}

// maxPassages is how many passages of one failpoint in one migration get a fault.
const mostPassages = 2

func (c *crashLab) playTraced(s scene, before func()) {
	c.t.Helper()
	who := c.cast()
	defer c.disarm()
	c.witness.fresh()
	for _, h := range s.harms {
		c.arm(who, h)
	}
	op := make(chan string, 1)
	go func() { op <- c.move(who, s.mode) }()
	cs := crashCase{scene: s}
	if s.dead {
		c.endMemory(who, cs)
	}
	c.awaitPoint(who, cs, op)
	c.t.Logf("scene %q: %s", s.name, c.settles("scene "+s.name, calm))
	before()
}

// stableTime is how long a container must be healthy before it counts as recovered.
const calm = 200 * time.Millisecond

// withActions returns one case for each fault that makes sense at a failpoint.
func actions(p crashCase) (all []crashCase) {
	add := func(a fault.Action, what string) {
		next := p
		next.harm.action, next.what = a, what
		all = append(all, next)
	}
	if committed := strings.HasPrefix(p.harm.point, "raft.committed") || strings.HasPrefix(p.harm.point, "raft.applied"); !committed {
		add(fault.Fail, "")
	}
	add(fault.Kill, "")
	add(fault.Stall, "")
	if p.harm.role != "leader" {
		add(fault.Hold, "and the leader is killed")
	}
	if strings.HasPrefix(p.harm.point, "criu.") {
		add(fault.Child, "")
		add(fault.Slow, "")
	}
	return all
}

// TestCrashMatrix injects faults at every failpoint of a migration: three rounds of all combinations, or a sample. See
// campaign.
func TestCrashMatrix(t *testing.T) {
	skipUnlessAble(t)
	these := scenes()
	if !wholeCampaign() && os.Getenv("VZCLUSTER_CRASH_ONLY") == "" {
		these = []scene{these[0], these[1+moments(t).IntN(len(these)-1)]}
	}
	var places, all []crashCase
	t.Run("points", func(t *testing.T) {
		var names []string
		c := newCrashLab(t, "points", 3)
		c.during(c.takesTooLong)
		places, names = c.passages(these)
		if len(names) < 45 {
			t.Errorf("only %d points are passed: %v", len(names), names)
		}
		t.Logf("%d points at %d places: %s", len(names), len(places), strings.Join(names, " "))
	})
	for _, p := range places {
		all = append(all, actions(p)...)
	}
	t.Logf("%d combinations", len(all))
	campaign[crashCase]{
		name: "crash", rounds: 3, sample: 40, share: 1,
		lab:  func(t *testing.T, name string) *crashLab { return newCrashLab(t, name, 3) },
		play: func(c *crashLab, what crashCase) string { return c.play(what, calm) },
	}.run(t, all)
}

// sampleTime is how long the sample of an ordinary test run may take. It shares the machine with two other tests.
const sampleTime = 75 * time.Second

func number(t *testing.T, name string, otherwise int) int {
	t.Helper()
	text := os.Getenv(name)
	if text == "" {
		return otherwise
	}
	n, err := strconv.Atoi(text)
	if err != nil {
		t.Fatalf("%s: %v", name, err)
	}
	return n
}

// killInit kills a host's copy of the container without involving its agent.
func (c *crashLab) killInit(host string) {
	for _, pid := range c.inits(host, c.id) {
		p, err := os.FindProcess(pid)
		if err == nil {
			_ = p.Kill()
		}
	}
}
