package state

import (
	"errors"
	"testing"

	"github.com/vzcluster/vzcluster/cluster"
)

func plan(id string, kind cluster.OperationKind, host string) BeginPlan {
	return BeginPlan{cluster.Operation{
		ID: id, Kind: kind, Plan: cluster.Plan{Host: host, Steps: []cluster.Move{{Container: 101}, {Container: 102}}},
		Started: at(1),
	}}
}

func TestConcurrentPlans(t *testing.T) {
	drain := must(t, must(t, NewState(), threeHosts()...), plan("a", cluster.OpDrain, "h1"))
	for name, tc := range map[string]struct {
		c       BeginPlan
		refused bool
	}{
		"the same host":   {plan("b", cluster.OpDrain, "h1"), true},
		"another host":    {plan("b", cluster.OpDrain, "h2"), false},
		"a consolidation": {plan("b", cluster.OpConsolidate, ""), true},
		"a maintenance":   {plan("b", cluster.OpMaintain, ""), true},
		"one to be decided": {
			BeginPlan{cluster.Operation{ID: "b", Kind: cluster.OpRebalance, Status: cluster.OpProposed}}, false,
		},
	} {
		_, _, err := drain.Apply(tc.c)
		if (err != nil) != tc.refused || err != nil && !errors.Is(err, cluster.ErrConflict) {
			t.Errorf("%s: %v", name, err)
		}
	}
	proposed := must(t, drain,
		BeginPlan{cluster.Operation{ID: "b", Kind: cluster.OpRebalance, Status: cluster.OpProposed}})
	if _, _, err := proposed.Apply(SetPlan{Operation: "b", Status: cluster.OpRunning}); !errors.Is(err,
		cluster.ErrConflict) {
		t.Errorf("a plan was approved alongside another one: %v", err)
	}
	after := must(t, proposed, EndPlan{Operation: "a", Status: cluster.OpDone, At: at(2)},
		SetPlan{Operation: "b", Status: cluster.OpRunning})
	if op := after.Operation("b"); op.Status != cluster.OpRunning {
		t.Errorf("the approved plan is %s", op.Status)
	}
}

func TestPlanIsPausedAndStopped(t *testing.T) {
	s := must(t, must(t, NewState(), threeHosts()...), plan("a", cluster.OpDrain, "h1"),
		StepPlan{Operation: "a", Step: 0, Status: cluster.StepDone}, SetPlan{Operation: "a", Status: cluster.OpPaused})
	if _, _, err := s.Apply(plan("b", cluster.OpConsolidate, "")); !errors.Is(err, cluster.ErrConflict) {
		t.Errorf("a plan began alongside a paused one: %v", err)
	}
	s = must(t, s, SetPlan{Operation: "a", Status: cluster.OpRunning},
		SetPlan{Operation: "a", Status: cluster.OpPaused},
		EndPlan{Operation: "a", Status: cluster.OpAborted, At: at(3)})
	op := s.Operation("a")
	if op.Steps[0].Status != cluster.StepDone || op.Steps[1].Status != cluster.StepWithdrawn ||
		op.Steps[1].Reason == "" {
		t.Errorf("the stopped plan has the steps %+v", op.Steps)
	}
	for _, c := range []Command{
		SetPlan{Operation: "a", Status: cluster.OpRunning},
		StepPlan{Operation: "a", Step: 1, Status: cluster.StepDone},
		ExtendPlan{Operation: "a", Known: 2},
	} {
		if _, _, err := s.Apply(c); !errors.Is(err, cluster.ErrStale) {
			t.Errorf("%T after the end: %v", c, err)
		}
	}
}

func TestExtendPlan(t *testing.T) {
	s := must(t, must(t, NewState(), threeHosts()...), plan("a", cluster.OpMaintain, ""))
	extend := ExtendPlan{
		Operation: "a", Known: 2, Steps: []cluster.Move{{Container: 103}},
		Maintenance: &cluster.Maintenance{Stage: cluster.MaintenanceHook},
	}
	s = must(t, s, extend)
	if op := s.Operation("a"); len(op.Steps) != 3 || op.Maintenance.Stage != cluster.MaintenanceHook {
		t.Errorf("the plan is %+v", op)
	}
	if _, _, err := s.Apply(extend); !errors.Is(err, cluster.ErrStale) {
		t.Errorf("the same steps came twice: %v", err)
	}
}

func TestProposalsAreBounded(t *testing.T) {
	s := must(t, NewState(), threeHosts()...)
	for i := range maxProposals + 5 {
		s = must(t, s, BeginPlan{cluster.Operation{
			ID: string(rune('A' + i)), Kind: cluster.OpRebalance, Status: cluster.OpProposed, Started: at(i),
		}})
	}
	if n := len(s.Operations()); n != maxProposals || s.Operation("A") != nil {
		t.Errorf("%d proposals are kept", n)
	}
}

func TestParking(t *testing.T) {
	s := must(t, must(t, NewState(), threeHosts()...), create(101, "h1"))
	for host, why := range map[string]string{"h1": "not empty", "h2": "a quorum"} {
		if _, _, err := s.Apply(SetHostState{Name: host, State: cluster.HostParking}); !errors.Is(err,
			cluster.ErrConflict) {
			t.Errorf("%s was parked (%s): %v", host, why, err)
		}
	}
	s = must(t, s, AddToken{token("t4")}, AddHost{Host: testHost(4), TokenID: "t4", At: at(1)},
		SetHostState{Name: "h2", State: cluster.HostParking, At: at(2), Detail: "it is free"},
		SetHostState{Name: "h2", State: cluster.HostParked, At: at(3)})
	if h := s.Host("h2"); h.State != cluster.HostParked || !h.Since.Equal(at(3)) {
		t.Errorf("the host is %+v", h)
	}
	if _, _, err := s.Apply(create(0, "h2")); !errors.Is(err, cluster.ErrNoFit) {
		t.Errorf("a parked host took a container: %v", err)
	}
	if _, _, err := s.Apply(SetHostState{Name: "h3", State: cluster.HostParking}); !errors.Is(err,
		cluster.ErrConflict) {
		t.Errorf("a second host of four was parked: %v", err)
	}
}

// Preemption frees capacity only for waiting containers, and only from containers of lower priority.
func TestPreemption(t *testing.T) {
	s := must(t, must(t, NewState(), threeHosts()...), create(101, "h1"), create(102, "h1"))
	waits := CreateContainers{
		At: at(4), Specs: []cluster.Container{
			{Spec: cluster.Spec{Template: "deb", Limits: cluster.Limits{RAM: gib}, Rules: cluster.Rules{Priority: 5}}},
		}, Items: []NewContainer{{ID: 110, Waits: true}},
	}
	s = must(t, s, waits)
	capacity := plan("a", cluster.OpPreempt, "h1")
	capacity.Operation.Container = 110
	for name, tc := range map[string]struct {
		change func(*cluster.Operation)
		before []Command
		want   error
	}{
		"for what waits":        {},
		"for what is not there": {change: func(o *cluster.Operation) { o.Container = 111 }, want: cluster.ErrNotFound},
		"for what is on a host": {change: func(o *cluster.Operation) { o.Container = 101 }, want: cluster.ErrStale},
		"on no host":            {change: func(o *cluster.Operation) { o.Host = "h9" }, want: cluster.ErrNotFound},
		"by what is as important": {
			before: []Command{SetContainer{ID: 102, Values: cluster.ValuesOf(cluster.Rules{Priority: 5})}},
			want:   cluster.ErrConflict,
		},
		"alongside another plan": {before: []Command{plan("z", cluster.OpDrain, "h2")}, want: cluster.ErrConflict},
	} {
		c := capacity
		if tc.change != nil {
			tc.change(&c.Operation)
		}
		next, _, err := must(t, s, tc.before...).Apply(c)
		if !errors.Is(err, tc.want) {
			t.Errorf("%s: %v, want %v", name, err, tc.want)
		}
		if err == nil && next.PreemptionFor(110) == nil {
			t.Errorf("%s: no plan is known for the container", name)
		}
	}
	s = must(t, s, capacity, EndPlan{Operation: "a", Status: cluster.OpDone, At: at(6)})
	if s.PreemptionFor(110) != nil {
		t.Error("the plan has ended, and yet the container waits for it")
	}
}
