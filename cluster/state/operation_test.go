package state

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/vzcluster/vzcluster/cluster"
)

// withTwoContainers returns a state at the current level with the containers 101 and 102 on h1.
func withTwoContainers(t *testing.T) *State {
	s := must(t, NewState(), append(threeHosts(), create(101, "h1"), create(102, "h1"))...)
	s.level = cluster.CurrentLevel
	return s
}

// endMany ends operations on container 102. The first ends at a time, and each further one a step later.
func endMany(t *testing.T, s *State, count int, first time.Time, step time.Duration) *State {
	t.Helper()
	for i := range count {
		ended := first.Add(time.Duration(i) * step)
		op := cluster.Operation{
			ID: fmt.Sprint(ended.UnixNano()), Kind: cluster.OpSnapshot, Container: 102, From: "h1", Started: ended,
			Generation: s.Container(102).Generation, Task: &cluster.Task{Snapshot: "s"},
		}
		for _, c := range []Command{BeginTask{Operation: op}, EndTask{Operation: op.ID, Error: "full", At: ended}} {
			var err error
			if s, _, err = s.Apply(c); err != nil {
				t.Fatal(err)
			}
		}
	}
	return s
}

func beginSlowSnapshot(s *State) BeginTask {
	return BeginTask{Operation: cluster.Operation{
		ID: "slow", Kind: cluster.OpSnapshot, Container: 101, From: "h1", Generation: s.Container(101).Generation,
		Task: &cluster.Task{Snapshot: "s"}, Started: at(5),
	}}
}

func TestOperationsAreForgottenInTheOrderOfTheirEnds(t *testing.T) {
	for name, clock := range map[string]time.Time{"right": at(500), "behind": at(-9000), "ahead": at(9000)} {
		s := withTwoContainers(t)
		s = must(t, s, beginSlowSnapshot(s))
		s = endMany(t, s, maxEndedOperations+5, at(10), time.Minute)
		s = must(t, s, EndTask{Operation: "slow", At: clock})
		s = endMany(t, s, maxEndedOperations-1, at(600), time.Minute)
		if s.Operation("slow") == nil || len(s.Operations()) != maxEndedOperations {
			t.Errorf("with a clock that is %s, it is %v among %d", name, s.Operation("slow"), len(s.Operations()))
		}
		if s = endMany(t, s, 1, at(900), 0); s.Operation("slow") != nil {
			t.Errorf("with a clock that is %s, the operation is never forgotten", name)
		}
	}
}

func TestWaitersGetTimeToReadTheOutcome(t *testing.T) {
	s := withTwoContainers(t)
	s = must(t, s, beginSlowSnapshot(s), EndTask{Operation: "slow", At: at(10)})
	s = endMany(t, s, maxRecentOperations-1, at(10), time.Millisecond)
	if s.Operation("slow") == nil {
		t.Error("a burst of operations has pushed out one that ended a second ago")
	}
	if s = endMany(t, s, 5, at(10).Add(time.Second), time.Millisecond); len(s.Operations()) != maxRecentOperations {
		t.Errorf("%d operations are kept", len(s.Operations()))
	}
}

func TestMigrationStaysUntilItsHostsHaveActed(t *testing.T) {
	s := withTwoContainers(t)
	s = must(t, s, begin("m", 101, "h1", "h2", s.Container(101).Generation), CommitMigration{"m"},
		FinishMigration{Operation: "m", Result: cluster.MoveResult{To: "h2"}, At: at(6)})
	if ids := s.Unsettled("h1"); ids != nil {
		t.Errorf("h1 is asked to settle the recent %q", ids)
	}
	s = endMany(t, s, maxEndedOperations, at(10), time.Minute)
	for i, host := range []string{"h1", "h2"} {
		if s.Operation("m") == nil || !slices.Equal(s.Unsettled(host), []string{"m"}) {
			t.Fatalf("the migration does not wait for %s", host)
		}
		s = must(t, s, SettleOperations{Host: host, Operations: []string{"m", "unknown"}})
		s = endMany(t, s, 1, at(500+i), 0)
	}
	if s.Operation("m") != nil || s.LastMove(101) == nil {
		t.Errorf("the record is %v, and the last migration %v", s.Operation("m"), s.LastMove(101))
	}
}

func TestRemovedHostIsNotAwaited(t *testing.T) {
	s := withTwoContainers(t)
	s = must(t, s, begin("m", 101, "h1", "h2", s.Container(101).Generation), AbortMigration{Operation: "m", At: at(6)},
		SettleOperations{Host: "h1", Operations: []string{"m"}}, RemoveHost{Name: "h2", At: at(7)})
	if s = endMany(t, s, maxEndedOperations, at(10), time.Minute); s.Operation("m") != nil {
		t.Error("the migration waits for a host that was removed")
	}
}

func TestFailedStepStaysWhileItsPlanRuns(t *testing.T) {
	s := withTwoContainers(t)
	step := begin("d-0", 101, "h1", "h2", s.Container(101).Generation)
	step.Operation.Parent = "d"
	plan := cluster.Plan{Host: "h1", Steps: []cluster.Move{{Container: 101}}}
	s = must(t, s, BeginPlan{cluster.Operation{ID: "d", Kind: cluster.OpDrain, Plan: plan, Started: at(0)}}, step,
		AbortMigration{Operation: "d-0", At: at(6)},
		SettleOperations{"h1", []string{"d-0"}}, SettleOperations{"h2", []string{"d-0"}})
	if s = endMany(t, s, maxEndedOperations, at(10), time.Minute); s.Operation("d-0") == nil {
		t.Error("the plan cannot tell why its step has failed")
	}
	s = must(t, s, EndPlan{Operation: "d", Status: cluster.OpFailed, At: at(500)})
	if s.Operation("d") == nil || s.Operation("d-0") != nil {
		t.Errorf("the plan is %v, and its step %v", s.Operation("d"), s.Operation("d-0"))
	}
}

func TestTasksOfARemovedHostEnd(t *testing.T) {
	s := must(t, withTwoContainers(t), create(103, "h2"))
	task := beginSlowSnapshot(s)
	task.Operation.Container = 103
	task.Operation.From = "h2"
	task.Operation.Generation = s.Container(103).Generation
	clones := BeginCloneJob{Operation: task.Operation}
	clones.Operation.ID = "clones"
	clones.Operation.Kind = cluster.OpClones
	s = must(t, s, task, clones, RemoveHost{Name: "h2", Force: true, At: at(7)})
	for _, op := range s.Operations() {
		if op.Status != cluster.OpFailed {
			t.Errorf("the %s is %s", op.Kind, op.Status)
		}
	}
}

func TestTaskWithoutItsContainerHoldsNothing(t *testing.T) {
	s := withTwoContainers(t)
	s.putOperation(&cluster.Operation{ID: "left", Kind: cluster.OpMoveStorage, Container: 101, From: "removed"})
	must(t, s, SetDesired{ID: 101, Desired: cluster.WantDestroyed})
}
