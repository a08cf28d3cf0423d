package scheduler

import (
	"reflect"
	"testing"
	"time"

	"pgregory.net/rapid"

	"github.com/vzcluster/vzcluster/cluster"
)

// runSequentially applies a plan's moves in order. It checks at each step that no host is overcommitted while the
// container reserves both hosts, no new rule is broken, and no host loss becomes unsurvivable.
func (w *world) runSequentially(t *rapid.T, moves []cluster.Move, drained string) {
	before, safe := w.excess(), w.survivable(false, drained)
	for i, m := range moves {
		c, to := w.containers[m.Container], w.hosts[m.To]
		switch {
		case c == nil || to == nil || w.at[m.Container] != m.From || m.Name != c.Name || m.From == m.To || m.Why == "":
			t.Fatalf("move %d: %+v does not describe a container where it is", i, m)
		case !to.Alive || to.State != cluster.HostActive || !w.hosts[m.From].Alive:
			t.Fatalf("move %d: from %+v to %+v", i, w.hosts[m.From], to)
		}
		w.coming[m.Container] = m.To
		if what := worse(before, w.excess()); what != "" {
			t.Fatalf("move %d, %s from %s to %s: during the migration %s", i, m.Name, m.From, m.To, what)
		}
		delete(w.coming, m.Container)
		w.at[m.Container] = m.To
		if what := worse(before, w.excess()); what != "" {
			t.Fatalf("after move %d, %s from %s to %s: %s", i, m.Name, m.From, m.To, what)
		}
		if !w.snap.Policy.Survive {
			continue
		}
		for host, now := range w.survivable(false, drained) {
			if safe[host] && !now {
				t.Fatalf("after move %d, %s from %s to %s: the loss of %s can be survived no more", i, m.Name, m.From,
					m.To, host)
			}
		}
	}
}

// runConcurrently applies a plan's moves as ConcurrencyLimits allows, starting and finishing them in random order.
func (w *world) runConcurrently(t *rapid.T, moves []cluster.Move) {
	before := w.excess()
	perHost := rapid.IntRange(0, 2).Draw(t, "per host")
	traffic := w.snap.ConcurrencyLimits()
	traffic.PerHost = perHost
	started, finished := make([]bool, len(moves)), make([]bool, len(moves))
	for {
		var running []int
		busy := map[string]int{}
		for i, m := range moves {
			if started[i] && !finished[i] {
				running = append(running, i)
				busy[m.From]++
				busy[m.To]++
			}
		}
		for host, n := range busy {
			if perHost > 0 && n > perHost {
				t.Fatalf("%s is part of %d moves at once", host, n)
			}
		}
		next := traffic.Next(moves, started, finished)
		switch {
		case next < 0 && len(running) == 0:
			for i := range moves {
				if !finished[i] {
					t.Fatalf("move %d never begins", i)
				}
			}
			return
		case next >= 0 && (len(running) == 0 || rapid.Bool().Draw(t, "begin")):
			started[next] = true
			w.coming[moves[next].Container] = moves[next].To
		case len(running) > 0:
			i := rapid.SampledFrom(running).Draw(t, "end")
			finished[i] = true
			w.at[moves[i].Container] = moves[i].To
			delete(w.coming, moves[i].Container)
		}
		if what := worse(before, w.excess()); what != "" {
			t.Fatalf("with several moves at once: %s (%v under way)", what, running)
		}
	}
}

// movable reports whether a drain, and an optional plan, may migrate a container.
func movable(s Snapshot, c *cluster.Container) (drain, others bool) {
	downtime := 1000.0
	if m := s.LastMoves[c.ID]; m != nil {
		downtime = m.DowntimeMS
	}
	live := c.State == cluster.Running
	drain = c.Operation == "" && !(live && c.Preflight != nil) &&
		!(live && c.Rules.MaxDowntimeMS > 0 && downtime > float64(c.Rules.MaxDowntimeMS))
	return drain, drain && !c.Rules.Stay && c.Rules.Window.Open(s.Now)
}

func (w *world) checkPlan(t *rapid.T, p Plan, drained string) {
	for _, m := range p.Moves {
		drain, others := movable(w.snap, w.containers[m.Container])
		if !drain || drained == "" && !others {
			t.Fatalf("%s must not be migrated: %+v", m.Name, w.containers[m.Container])
		}
	}
	w.runSequentially(t, p.Moves, drained)
	newWorld(w.snap).runConcurrently(t, p.Moves)
	if len(p.Moves) == 0 && p.Why == "" {
		t.Fatal("no reason for no moves")
	}
	for _, host := range p.Freed {
		for id, at := range w.at {
			if at == host {
				t.Fatalf("%s is called free and has %d", host, id)
			}
		}
	}
}

// TestPlansKeepTheRules draws clusters with rules and plans on them.
func TestPlansKeepTheRules(t *testing.T) {
	for name, make := range map[string]func(s Snapshot) Plan{
		"rebalance":   func(s Snapshot) Plan { return Rebalance(s, 10) },
		"consolidate": func(s Snapshot) Plan { return Consolidate(s, 0) },
	} {
		t.Run(name, rapid.MakeCheck(func(t *rapid.T) {
			s := drawSnapshotWithRules(t)
			p := make(s)
			w := newWorld(s)
			safe := w.survivable(false, "")
			w.checkPlan(t, p, "")
			if again := make(shuffled(s, rapid.Uint64().Draw(t, "order"))); !reflect.DeepEqual(p, again) {
				t.Fatalf("another order, another plan:\n%+v\n%+v", p, again)
			}
			if again := make(s.after(p.Moves)); len(again.Moves) > 0 {
				t.Fatalf("after %s\na second plan moves %s", targetsOf(p), targetsOf(again))
			}
			if name == "consolidate" && s.Policy.Survive && len(p.Moves) > 0 {
				for host, now := range w.survivable(true, "") {
					if safe[host] && !now {
						t.Fatalf("without the free hosts the loss of %s cannot be survived", host)
					}
				}
			}
		}))
	}
}

// TestDrainKeepsTheRules: a drain empties the host, or says what stays and why.
func TestDrainKeepsTheRules(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		s := drawSnapshotWithRules(t)
		host := rapid.SampledFrom(s.Hosts).Draw(t, "drained").Name
		p := Drain(s, host)
		w := newWorld(s)
		w.checkPlan(t, p, host)
		stay := map[int]bool{}
		for _, u := range p.Unplaced {
			if u.Why == "" || w.at[u.Container] != host {
				t.Fatalf("%+v stays on %s", u, w.at[u.Container])
			}
			stay[u.Container] = true
		}
		for id, at := range w.at {
			if at == host && !stay[id] {
				t.Fatalf("%d is on %s, and the plan does not say why", id, host)
			}
		}
		if again := Drain(shuffled(s, rapid.Uint64().Draw(t, "order")), host); !reflect.DeepEqual(p, again) {
			t.Fatalf("another order, another plan:\n%+v\n%+v", p, again)
		}
		if again := Drain(s.after(p.Moves), host); len(again.Moves) > 0 {
			t.Fatalf("after %s\na second drain moves %s (%s)", targetsOf(p), targetsOf(again), p.Why)
		}
	})
}

// Arrange resolves a cycle of moves if there is capacity for a detour, and reports impossible moves.
func TestArrangeFindsAnOrder(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		s := drawSnapshotWithRules(t)
		var requested []cluster.Move
		for _, c := range s.Containers {
			if to := rapid.SampledFrom(s.Hosts).Draw(t, "to").Name; to != c.Host {
				requested = append(requested,
					cluster.Move{Container: c.ID, Name: c.Name, From: c.Host, To: to, Why: "wanted"})
			}
		}
		p := Arrange(s, requested)
		w := newWorld(s)
		w.runSequentially(t, p.Moves, "")
		newWorld(s).runConcurrently(t, p.Moves)
		stuck := map[int]bool{}
		for _, u := range p.Unplaced {
			if u.Why == "" {
				t.Fatalf("no reason: %+v", u)
			}
			stuck[u.Container] = true
		}
		for _, m := range requested {
			if at := w.at[m.Container]; stuck[m.Container] && at != m.From || !stuck[m.Container] && at != m.To {
				t.Fatalf("%+v ends on %s, stuck: %v", m, at, stuck[m.Container])
			}
		}
	})
}

func TestArrangeBreaksCycles(t *testing.T) {
	s := snapshot(three, ct(101, "a", "host1", res(1, 7, 1)), ct(102, "b", "host2", res(1, 6, 1)))
	requested := []cluster.Move{
		{Container: 101, Name: "a", From: "host1", To: "host2", Why: "w"},
		{Container: 102, Name: "b", From: "host2", To: "host1", Why: "w"},
	}
	p := Arrange(s, requested)
	if got := targetsOf(p); got != "b:host2>host3 a:host1>host2 b:host3>host1" || len(p.Unplaced) > 0 {
		t.Errorf("%s, %v", got, p.Unplaced)
	}
	check(t, s, p)
	s.Hosts[2].Alive = false
	if p := Arrange(s, requested); len(p.Moves) != 0 || len(p.Unplaced) != 2 {
		t.Errorf("without a third host: %s, %v", targetsOf(p), p.Unplaced)
	}
	// Arranging the result again must not change it.
	s.Hosts[2].Alive = true
	if again := Arrange(s, p.Moves); targetsOf(again) != targetsOf(p) {
		t.Errorf("the saved plan is %s", targetsOf(again))
	}
}

// The predicted downtime follows the last measurement and the current memory use.
func TestPredictDowntime(t *testing.T) {
	live := cluster.MoveResult{Mode: cluster.ModeLive, DowntimeMS: 300, MemoryMS: 100, Memory: 100 << 20}
	late, old := live, live
	late.Mode, late.MemoryMS = cluster.ModePostCopy, 5000 // many dirty pages would be sent while it is frozen
	old.Mode, old.MemoryMS = cluster.ModePostCopy, 0
	for name, c := range map[string]struct {
		last   *cluster.MoveResult
		memory int64
		want   float64
	}{
		"never migrated":                  {nil, 1 << 30, 1000 + 2048},
		"migrated live":                   {&live, 100 << 20, 300},
		"less memory than then":           {&live, 50 << 20, 300},
		"grown since":                     {&live, 1100 << 20, 300 + 2000},
		"migrated by post-copy":           {&late, 100 << 20, 300 + 5000},
		"by one that did not measure yet": {&old, 100 << 20, 300 + 200},
	} {
		if got := PredictDowntime(c.last, c.memory); got != c.want {
			t.Errorf("%s: %.0f ms, want %.0f", name, got, c.want)
		}
	}
}

// Plans skip containers in their cooldown, over their downtime limit, or with too little gain.
func TestMoveCost(t *testing.T) {
	s := snapshot(three, ct(101, "a", "host1", res(1, 3, 1)), ct(102, "b", "host1", res(1, 3, 1)))
	s.Now = time.Date(2026, 1, 1, 12, 0, 0, 0, time.UTC)
	s.LastMoves = map[int]*cluster.MoveResult{}
	for _, id := range []int{101, 102} {
		s.LastMoves[id] = &cluster.MoveResult{DowntimeMS: 300, TotalMS: 10_300, Bytes: 1 << 30, Memory: 1 << 30}
	}
	p := Rebalance(s, 10)
	if len(p.Moves) != 1 {
		t.Fatalf("%s: %s", targetsOf(p), p.Why)
	}
	if c := p.Moves[0].Cost; c.Bytes != 1<<30 || c.Seconds < 9 || c.Seconds > 11 || c.DowntimeMS != 300 || c.Assumed ||
		p.Moves[0].Gain < 30 {
		t.Errorf("the move gains %.0f and costs %+v", p.Moves[0].Gain, c)
	}
	s.LastMoves[101].DirtyRate = 50 << 20
	if c := s.Cost(&s.Containers[0], ""); c.Bytes < 3<<29 {
		t.Errorf("what is written meanwhile does not count: %+v", c)
	}
	for name, change := range map[string]func(*cluster.Container){
		"downtime too long": func(c *cluster.Container) { c.Rules.MaxDowntimeMS = 100 },
		"migrated recently": func(c *cluster.Container) {
			c.History = []cluster.Event{{What: cluster.EventMoved, At: s.Now.Add(-time.Minute)}}
		},
	} {
		other := s.after(nil)
		other.Cooldown = 10 * time.Minute
		for i := range other.Containers {
			change(&other.Containers[i])
		}
		for _, p := range []Plan{Rebalance(other, 10), Consolidate(other, 0)} {
			if len(p.Moves) > 0 || len(p.Kept) == 0 {
				t.Errorf("%s: %s, kept %v", name, targetsOf(p), p.Kept)
			}
		}
	}
	s.MinGain = 60
	if p := Rebalance(s, 10); len(p.Moves) > 0 {
		t.Errorf("a move that gains less than what was asked for: %s, %.0f points", targetsOf(p), p.Moves[0].Gain)
	}
}
