package state

import (
	"testing"

	"github.com/vzcluster/vzcluster/cluster"
)

func TestMigration(t *testing.T) {
	s := must(t, must(t, NewState(), threeHosts()...), create(101, "h1"))
	need := cluster.Resources{MilliCPU: 1000, RAM: gib, Disk: 10 * gib, Containers: 1}

	s, op := apply[*cluster.Operation](t, s, begin("m", 101, "h1", "h2", 1))
	if op.Status != cluster.OpRunning || op.Kind != cluster.OpMigrate || op.Mode != cluster.ModeLive ||
		s.ActiveMigration(101) != op {
		t.Errorf("began %+v", op)
	}
	if ct := s.Container(101); ct.Operation != "m" || ct.Host != "h1" || ct.Generation != 1 {
		t.Errorf("while it runs the container is %+v", ct)
	}
	if s.Reserved("h1") != need || s.Reserved("h2") != need {
		t.Errorf("while it runs %+v and %+v are reserved, want %+v on both", s.Reserved("h1"), s.Reserved("h2"), need)
	}

	s, ct := apply[*cluster.Container](t, s, CommitMigration{"m"})
	if ct.Host != "h2" || ct.Generation != 2 || ct.Operation != "m" || s.Operation("m").Status != cluster.OpCommitted {
		t.Errorf("committed as %+v", ct)
	}
	if s.ActiveMigration(101) == nil || s.LastMove(101) != nil {
		t.Error("a committed migration counts as finished")
	}
	if s.Reserved("h1") != (cluster.Resources{}) || s.Reserved("h2") != need {
		t.Errorf("after the commit %+v and %+v are reserved", s.Reserved("h1"), s.Reserved("h2"))
	}
	if got := unchanged(t, s, CommitMigration{"m"}); got != ct {
		t.Errorf("a repeated commit returned %v", got)
	}

	fin := FinishMigration{Operation: "m", Result: cluster.MoveResult{From: "h1", To: "h2", DowntimeMS: 80}, At: at(6)}
	fin.Result.Phases = []cluster.Phase{{Name: "dump"}, {Name: "dump: save cgroups"}}
	s, op = apply[*cluster.Operation](t, s, fin)
	if len(op.Result.Phases) != 2 || len(s.LastMove(101).Phases) != 1 {
		t.Errorf("the operation keeps %v, and the container %v", op.Result.Phases, s.LastMove(101).Phases)
	}
	if op.Status != cluster.OpDone || !op.Ended.Equal(at(6)) || op.Result.DowntimeMS != 80 ||
		s.LastMove(101).To != "h2" {
		t.Errorf("finished %+v", op)
	}
	if ct := s.Container(101); ct.Operation != "" || ct.Restarted != 0 || s.ActiveMigration(101) != nil {
		t.Errorf("after the end the container is %+v", ct)
	}
	unchanged(t, s, fin)

	s = must(t, s, begin("back", 101, "h2", "h1", 2), CommitMigration{"back"})
	s = must(t, s, FinishMigration{Operation: "back", Result: cluster.MoveResult{Restarted: true}, At: at(7)})
	if ct := s.Container(101); ct.Restarted != 1 || ct.Detail == "" || ct.Generation != 3 || ct.Host != "h1" {
		t.Errorf("after a restart the container is %+v", ct)
	}
}

func TestAbort(t *testing.T) {
	s := must(t, must(t, NewState(), threeHosts()...), create(101, "h1"), begin("m", 101, "h1", "h2", 1))
	abort := AbortMigration{"m", "the target went away", at(6), false, ""}
	s, op := apply[*cluster.Operation](t, s, abort)
	if op.Status != cluster.OpAborted || op.Error != "the target went away" || !op.Ended.Equal(at(6)) {
		t.Errorf("aborted %+v", op)
	}
	if ct := s.Container(101); ct.Operation != "" || ct.Host != "h1" || ct.Generation != 1 ||
		s.Reserved("h2") != (cluster.Resources{}) {
		t.Errorf("after the abort the container is %+v and %+v is reserved", ct, s.Reserved("h2"))
	}
	unchanged(t, s, abort)
	must(t, s, begin("again", 101, "h1", "h2", 1))
}

// The owner reports a restart until it gets an answer, and after a commit the result reports it again.
func TestRestartIsCountedOnce(t *testing.T) {
	s := must(t, must(t, NewState(), threeHosts()...), create(101, "h1"), begin("m", 101, "h1", "h2", 1),
		AbortMigration{Operation: "m"})
	starting := ReportContainer{
		ID: 101, Host: "h1", Generation: 1, State: cluster.Starting, Detail: "a fault", Restarted: true, Operation: "m",
	}
	s = must(t, s, starting, starting)
	if ct := s.Container(101); ct.Restarted != 1 || !s.Operation("m").Restarted {
		t.Errorf("after an abort it counts %d restarts", ct.Restarted)
	}
	starting.Host, starting.Generation, starting.Operation = "h2", 2, "n"
	s = must(t, s, begin("n", 101, "h1", "h2", 1), CommitMigration{"n"}, starting,
		FinishMigration{Operation: "n", Result: cluster.MoveResult{Restarted: true}})
	if ct := s.Container(101); ct.Restarted != 2 || !s.Operation("n").Result.Restarted {
		t.Errorf("after a commit it counts %d restarts", ct.Restarted)
	}
}

// The migration that hit the fault ends before the container starts, so the next migration has to start it.
func TestALossIsCountedOnce(t *testing.T) {
	report := func(state cluster.ContainerState, restarted bool, op string) ReportContainer {
		return ReportContainer{ID: 101, Host: "h1", Generation: 1, State: state, Restarted: restarted, Operation: op}
	}
	s := must(t, must(t, NewState(), threeHosts()...), create(101, "h1"),
		// It runs, broken, and ends.
		begin("m", 101, "h1", "h2", 1), AbortMigration{Operation: "m"}, report(cluster.Starting, true, "m"),
		report(cluster.Running, false, ""), report(cluster.Failed, false, ""),
		begin("n", 101, "h1", "h2", 1), AbortMigration{Operation: "n"}, report(cluster.Starting, true, "n"))
	if ct := s.Container(101); ct.Restarted != 1 || ct.Lost != "m" {
		t.Errorf("before the start it counts %d restarts, the last by %q", ct.Restarted, ct.Lost)
	}
	again := []Command{
		begin("o", 101, "h1", "h2", 1), AbortMigration{Operation: "o"}, report(cluster.Starting, true, "o"),
	}
	for _, started := range []ReportContainer{
		report(cluster.Running, true, "n"), report(cluster.Starting, false, ""), report(cluster.Starting, true, ""),
		report(cluster.Stopped, false, ""),
	} {
		if ct := must(t, must(t, s, started), again...).Container(101); ct.Restarted != 2 || ct.Lost != "o" {
			t.Errorf("after %s it counts %d restarts, the last by %q", started.State, ct.Restarted, ct.Lost)
		}
	}
}

func TestMigrationRefusals(t *testing.T) {
	one := []Command{create(101, "h1")}
	running := append(one[:1:1], begin("m", 101, "h1", "h2", 1))
	committed := append(running[:2:2], CommitMigration{"m"})
	done := append(committed[:3:3], FinishMigration{Operation: "m"})
	aborted := append(running[:2:2], AbortMigration{Operation: "m"})
	full := create(102, "h2")
	full.Container.Limits.RAM = 3*gib + 1
	promised := create(102, "h3") // a second migration to h2 does not fit alongside the first
	promised.Container.Limits.RAM = 3*gib + 1
	with := func(change func(*cluster.Operation)) BeginMigration {
		c := begin("m", 101, "h1", "h2", 1)
		change(&c.Operation)
		return c
	}
	drain := BeginPlan{cluster.Operation{ID: "d", Kind: cluster.OpDrain, Plan: cluster.Plan{Host: "h1"}}}
	testRefusals(t, []refused{
		{"no id", one, with(func(o *cluster.Operation) { o.ID = "" }), cluster.ErrInvalid, "id"},
		{"id taken", done, begin("m", 101, "h2", "h1", 2), cluster.ErrConflict, `"m"`},
		{"other kind", one, with(func(o *cluster.Operation) { o.Kind = cluster.OpDrain }), cluster.ErrInvalid, "drain"},
		{"mode", one, with(func(o *cluster.Operation) { o.Mode = "beam" }), cluster.ErrInvalid, "beam"},
		{"unknown container", nil, with(func(*cluster.Operation) {}), cluster.ErrNotFound, "101"},
		{"not the owner", one, with(func(o *cluster.Operation) { o.From = "h3" }), cluster.ErrStale, `"h1"`},
		{"old generation", done, begin("n", 101, "h2", "h1", 1), cluster.ErrStale, "generation 2"},
		{"to itself", one, with(func(o *cluster.Operation) { o.To = "h1" }), cluster.ErrInvalid, "already"},
		{"unknown target", one, with(func(o *cluster.Operation) { o.To = "h9" }), cluster.ErrNotFound, `"h9"`},
		{
			"cordoned target", append(one[:1:1], SetHostState{Name: "h2", State: cluster.HostCordoned}),
			with(func(*cluster.Operation) {}), cluster.ErrNoFit, "cordoned",
		},
		{"full target", append(one[:1:1], full), with(func(*cluster.Operation) {}), cluster.ErrNoFit, "memory"},
		{
			"target full of promises", append(running[:2:2], promised), begin("n", 102, "h3", "h2", 1),
			cluster.ErrNoFit, "memory",
		},
		{
			"create on a promise", running, func() Command { c := full; c.Container.ID = 0; return c }(),
			cluster.ErrNoFit, "memory",
		},
		{"migrating already", running, begin("n", 101, "h1", "h3", 1), cluster.ErrLocked, "operation m"},
		{"committed but not finished", committed, begin("n", 101, "h2", "h3", 2), cluster.ErrLocked, "operation m"},
		{
			"destroyed", append(one[:1:1], SetDesired{ID: 101, Desired: cluster.WantDestroyed}),
			with(func(*cluster.Operation) {}), cluster.ErrConflict, "destroyed",
		},
		{"commit unknown", nil, CommitMigration{"m"}, cluster.ErrNotFound, `"m"`},
		{"commit after abort", aborted, CommitMigration{"m"}, cluster.ErrStale, "aborted"},
		{"commit after the end", done, CommitMigration{"m"}, cluster.ErrStale, "done"},
		{"commit a drain", []Command{drain}, CommitMigration{"d"}, cluster.ErrInvalid, "drain"},
		{"abort unknown", nil, AbortMigration{Operation: "m"}, cluster.ErrNotFound, `"m"`},
		{"abort after commit", committed, AbortMigration{Operation: "m"}, cluster.ErrStale, "committed"},
		{"abort after the end", done, AbortMigration{Operation: "m"}, cluster.ErrStale, "done"},
		{"finish unknown", nil, FinishMigration{Operation: "m"}, cluster.ErrNotFound, `"m"`},
		{"finish before commit", running, FinishMigration{Operation: "m"}, cluster.ErrStale, "not committed"},
		{"finish after abort", aborted, FinishMigration{Operation: "m"}, cluster.ErrStale, "aborted"},
	})
}

func TestPlan(t *testing.T) {
	s := must(t, NewState(), threeHosts()...)
	steps := []cluster.Move{{Container: 101, From: "h1", To: "h2"}, {Container: 102, From: "h1", To: "h3"}}
	s, op := apply[*cluster.Operation](t, s,
		BeginPlan{cluster.Operation{
			ID: "d", Kind: cluster.OpDrain, Plan: cluster.Plan{Host: "h1", Steps: steps}, Started: at(5),
		}})
	if op.Status != cluster.OpRunning || len(op.Steps) != 2 {
		t.Errorf("began %+v", op)
	}
	must(t, s, BeginPlan{cluster.Operation{ID: "d2", Kind: cluster.OpDrain, Plan: cluster.Plan{Host: "h2"}}})

	s2, step := apply[*cluster.Operation](t, s, StepPlan{Operation: "d", Step: 1, Migration: "m", Status: "running"})
	if step.Steps[1].Operation != "m" || step.Steps[1].Status != "running" || step.Steps[0].Status != "" {
		t.Errorf("the step gave %+v", step.Steps)
	}
	if op.Steps[1].Status != "" || steps[1].Status != "" {
		t.Error("the step changed the old state")
	}
	unchanged(t, s2, StepPlan{Operation: "d", Step: 1, Migration: "m", Status: "running"})
	s2, step = apply[*cluster.Operation](t, s2, StepPlan{Operation: "d", Step: 1, Migration: "", Status: "done"})
	if step.Steps[1].Operation != "m" || step.Steps[1].Status != "done" {
		t.Errorf("the step lost its migration: %+v", step.Steps[1])
	}

	end := EndPlan{"d", cluster.OpFailed, "h3 went away", at(9)}
	s2, op = apply[*cluster.Operation](t, s2, end)
	if op.Status != cluster.OpFailed || op.Error != "h3 went away" || !op.Ended.Equal(at(9)) {
		t.Errorf("ended %+v", op)
	}
	unchanged(t, s2, end)
	must(t, s2, BeginPlan{cluster.Operation{ID: "d3", Kind: cluster.OpDrain, Plan: cluster.Plan{Host: "h1"}}})
}

func TestPlanRefusals(t *testing.T) {
	drain := BeginPlan{cluster.Operation{
		ID: "d", Kind: cluster.OpDrain, Plan: cluster.Plan{Host: "h1", Steps: []cluster.Move{{Container: 101}}},
	}}
	running := []Command{drain}
	ended := append(running[:1:1], EndPlan{"d", cluster.OpDone, "", at(1)})
	testRefusals(t, []refused{
		{"no id", nil, BeginPlan{cluster.Operation{Kind: cluster.OpConsolidate}}, cluster.ErrInvalid, "id"},
		{"no kind", nil, BeginPlan{cluster.Operation{ID: "x"}}, cluster.ErrInvalid, "kind"},
		{
			"a migration", nil,
			BeginPlan{cluster.Operation{ID: "x", Kind: cluster.OpMigrate}},
			cluster.ErrInvalid,
			"migrate",
		},
		{
			"unknown host", nil, BeginPlan{
				cluster.Operation{ID: "x", Kind: cluster.OpDrain, Plan: cluster.Plan{Host: "h9"}},
			}, cluster.ErrNotFound, `"h9"`,
		},
		{"id taken", running, drain, cluster.ErrConflict, `"d"`},
		{
			"second drain of a host", running,
			BeginPlan{cluster.Operation{ID: "d2", Kind: cluster.OpDrain, Plan: cluster.Plan{Host: "h1"}}},
			cluster.ErrConflict, "drain of host h1 is in progress",
		},
		{
			"a consolidation alongside a drain", running,
			BeginPlan{cluster.Operation{ID: "c2", Kind: cluster.OpConsolidate}},
			cluster.ErrConflict, "plan stop d",
		},
		{
			"step of unknown", nil,
			StepPlan{Operation: "d", Step: 0, Migration: "", Status: "done"},
			cluster.ErrNotFound, `"d"`,
		},
		{
			"step below", running,
			StepPlan{Operation: "d", Step: -1, Migration: "", Status: "done"},
			cluster.ErrInvalid, "no step -1",
		},
		{
			"step beyond", running,
			StepPlan{Operation: "d", Step: 1, Migration: "", Status: "done"},
			cluster.ErrInvalid, "no step 1",
		},
		{
			"step after the end", ended,
			StepPlan{Operation: "d", Step: 0, Migration: "", Status: "done"},
			cluster.ErrStale, "done",
		},
		{"end unknown", nil, EndPlan{Operation: "d", Status: cluster.OpDone}, cluster.ErrNotFound, `"d"`},
		{"end as running", running, EndPlan{Operation: "d", Status: cluster.OpRunning}, cluster.ErrInvalid, "running"},
		{"end otherwise", ended, EndPlan{Operation: "d", Status: cluster.OpFailed}, cluster.ErrStale, "done"},
	})
}
