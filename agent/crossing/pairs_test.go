package crossing_test

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/vzcluster/vzcluster/agent/agenttest"
	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/cluster/operation"
	"github.com/vzcluster/vzcluster/cluster/state"
	"github.com/vzcluster/vzcluster/runtime/testenv"
)

// forEachStep calls test for each step of each operation that holds something. Only a long run takes all steps; an
// ordinary one takes the first step of each operation.
func forEachStep(t *testing.T, hosts int, test func(t *testing.T, st *stage, first activity, step string)) {
	for _, first := range activities {
		if first.run == nil || operation.KindOf(first.sample).Holds == nil {
			continue
		}
		t.Run(string(first.sample.Kind), func(t *testing.T) {
			t.Parallel()
			st := newStage(t, hosts)
			steps := st.stepsOf(t, first)
			if len(steps) == 0 {
				t.Fatal("the fake kernel has no step at which the operation could be held")
			}
			if !testenv.Long() {
				steps = steps[:1]
			}
			for _, step := range steps {
				t.Run(step, func(t *testing.T) { test(t, st, first, step) })
			}
		})
	}
}

func TestEveryPair(t *testing.T) {
	forEachStep(t, 2, func(t *testing.T, st *stage, first activity, step string) {
		for _, second := range activities {
			name := strings.ReplaceAll(second.title, "`", "")
			if second.run != nil && !t.Run(name, func(t *testing.T) { meet(st.newSubject(t), first, step, second) }) {
				return // the stage may not be empty
			}
		}
	})
}

// patience is how long an activity that must wait is watched. A wrong end after that goes unnoticed.
const patience = 100 * time.Millisecond

func meet(s *subject, first activity, step string, second activity) {
	t := s.t
	if second.prepare != nil {
		second.prepare(s)
	}
	wasAsleep := s.record().State == cluster.Sleeping
	release, firstResult := s.hold(first, step)
	if release == nil { // the prepared container does not need that step
		s.settle()
		return
	}

	if hasWokenIt := wasAsleep && s.owner.Engine.Runs(s.id); hasWokenIt {
		release()
		agenttest.Must(t, <-firstResult)
		s.settle()
		return
	}

	secondResult := s.start(second)
	switch meeting(first, second) {
	case runs:
		if wasAsleep && step == "capture" { // a wake interrupts the task, and this step of the fake has no context
			release()
		}
		agenttest.Must(t, <-secondResult)
		release()
	case refused:
		err := <-secondResult
		if code := api.CodeOf(err); code != api.CodeLocked && code != api.CodeConflict {
			t.Errorf("want a refusal, got %s: %v", code, err)
		}
		release()
	case waits:
		select {
		case err := <-secondResult:
			t.Fatalf("it did not wait: %v", err)
		case <-time.After(patience):
		}
		release()
		agenttest.Must(t, <-secondResult)
	}
	agenttest.Must(t, <-firstResult)
	s.settle()
}

// TestEveryActivityDuringASuspend covers the work that saves memory without a record. An activity may be refused, but
// it must not hang, and only one that gives up the processes may lose their memory.
func TestEveryActivityDuringASuspend(t *testing.T) {
	t.Parallel()
	endsProcesses := []string{"`snapshot switch`", "`reinstall`", "`stop`", "`destroy --now`", "an expiry"}
	for _, verb := range []string{"suspend", "sleep"} {
		t.Run(verb, func(t *testing.T) {
			t.Parallel()
			st := newStage(t, 2)
			for _, second := range activities {
				if second.run == nil || second.prepare != nil {
					continue
				}
				t.Run(strings.ReplaceAll(second.title, "`", ""), func(t *testing.T) {
					s := st.newSubject(t)
					if ran := meetSuspend(s, verb, second); !ran || !slices.Contains(endsProcesses, second.title) {
						s.wantResumed()
					}
					s.settle()
				})
			}
		})
	}
}

// meetSuspend reports whether the second activity has run.
func meetSuspend(s *subject, verb string, second activity) bool {
	firstErr, secondErr := s.overlap(action(verb), "suspend", second)
	s.wantSuccessOrRefusal(firstErr, secondErr)
	return secondErr == nil
}

// wantResumed starts the container, and checks that it has not booted again on any host.
func (s *subject) wantResumed() {
	agenttest.Must(s.t, <-s.start(action("start")))
	var boots []string
	for _, h := range s.cluster.Hosts {
		h.Engine.With(func(e *agenttest.Engine) { boots = append(boots, e.Boots...) })
	}
	if boots = slices.DeleteFunc(boots, func(name string) bool { return name != s.name }); len(boots) != 1 {
		s.t.Errorf("it has booted %d times", len(boots))
	}
}

// disturbances are the events after which an operation must still end, with an outcome that can be read.
var disturbances = map[string]func(s *subject, release func()){
	"200 others end": func(s *subject, _ func()) { endOthers(s) },
	"the owner's agent restarts": func(s *subject, release func()) {
		s.owner.Interrupt()
		release() // some steps cannot be interrupted
		s.owner.Stop()
		s.owner.Start()
	},
	"the leader changes": func(s *subject, _ func()) {
		former := s.leader
		agenttest.Eventually(s.t, "the leader steps down", former.Node().Store.Raft.StepDown)
		agenttest.WaitUntil(s.t, "another host leads", func() bool { return s.cluster.Leader() != former })
	},
}

// endOthers ends more operations than the state keeps, at times that are far apart.
func endOthers(s *subject) {
	store := s.cluster.Leader().Node().Store
	for i := range 205 {
		id := s.newName()
		at := time.Now().Add(time.Duration(i) * time.Hour)
		plan := cluster.Operation{ID: id, Kind: cluster.OpRebalance, Status: cluster.OpProposed, Started: at}
		for _, c := range []state.Command{
			state.BeginPlan{Operation: plan}, state.EndPlan{Operation: id, Status: cluster.OpAborted, At: at},
		} {
			_, err := store.Commit(s.t.Context(), c)
			agenttest.Must(s.t, err)
		}
	}
}

func TestEveryOperationOutlastsEveryDisturbance(t *testing.T) {
	forEachStep(t, 3, func(t *testing.T, st *stage, first activity, step string) {
		for name, disturb := range disturbances {
			if !t.Run(name, func(t *testing.T) { outlast(st.newSubject(t), first, step, disturb) }) {
				return
			}
			st.castHosts()
		}
	})
}

func outlast(s *subject, first activity, step string, disturb func(*subject, func())) {
	t := s.t
	release, result := s.hold(first, step)
	var id string
	for _, op := range s.state().Operations() {
		if op.Kind == first.sample.Kind && !op.Final() {
			id = op.ID
		}
	}
	disturb(s, release)
	release()
	answer := <-result
	op := s.target.Finished(id)
	if op.Kind == cluster.OpBackup { // it fails at the capture, or with the connection that waits for its file
		s.settle()
		return
	}

	// A move between storage pools is the only task that an agent undoes instead of repeating it.
	isUndone := op.Kind == cluster.OpMoveStorage && strings.Contains(op.Error, "restarted")
	if op.Status != cluster.OpDone && !isUndone {
		t.Errorf("the operation is %s: %s", op.Status, op.Error)
	}
	hasLostContact := api.CodeOf(answer) == api.CodeNoQuorum || api.CodeOf(answer) == api.CodeTimeout
	if answer != nil && !isUndone && !hasLostContact {
		t.Errorf("the request has failed: %v", answer)
	}
	s.settle()
}
