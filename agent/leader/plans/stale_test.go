package plans_test

import (
	"errors"
	"fmt"
	"strings"
	"testing"

	"github.com/vzcluster/vzcluster/agent/agenttest"
	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/cluster"
)

// During the first migration of a drain, one container is destroyed and another grows. Both steps are withdrawn with
// reasons, a second drain of the host is rejected, and the remaining container migrates.
func TestStalePlanStepsAreWithdrawn(t *testing.T) {
	t.Parallel()
	l, held, release := heldMigrations(t, 3)
	h, ctx := l.Hosts[0], t.Context()
	op, err := h.Drain(ctx, "host1", api.PlanRequest{Parallel: 1})
	agenttest.Must(t, err)
	<-held
	first, gone, grown := op.Steps[0].Name, op.Steps[1].Name, op.Steps[2].Name
	_, err = h.Drain(ctx, "host1", api.PlanRequest{})
	agenttest.WantError(t, err, api.CodeConflict)
	if !strings.Contains(err.Error(), op.ID) {
		t.Errorf("the refusal does not name the plan: %v", err)
	}
	_, err = h.Rebalance(ctx,
		api.PlanRequest{
			Steps: []cluster.Move{{Container: op.Steps[2].Container, Name: grown, From: "host1", To: "host2"}},
		})
	agenttest.WantError(t, err, api.CodeConflict)
	_, err = h.Action(ctx, gone, "destroy", api.ActionRequest{Now: true, Force: true})
	agenttest.Must(t, err)
	rest := int64(700 << 20)
	h.RunOn("host2", "big", 600<<20)
	_, err = h.Set(ctx, grown, api.SetRequest{"ram": rest})
	agenttest.Must(t, err)
	close(release)
	op = h.Finished(op.ID)
	if op.Status != cluster.OpFailed || !strings.Contains(op.Error, grown+" stays") {
		t.Errorf("the drain is %s: %s", op.Status, op.Error)
	}
	for _, s := range op.Steps[:3] {
		want := map[string]string{first: "", gone: "destroyed exists", grown: "memory"}[s.Name]
		if (want == "") != (s.Status == cluster.StepDone) ||
			want != "" && (s.Status != cluster.StepWithdrawn || !anyOf(s.Reason, want)) {
			t.Errorf("the migration of %s is %s: %s", s.Name, s.Status, s.Reason)
		}
	}
	for name, host := range map[string]string{first: "host2", grown: "host1"} {
		if c, err := h.Container(ctx, name); err != nil || c.Host != host || c.State != cluster.Running ||
			c.Operation != "" {
			t.Errorf("%s is %s on %s, %v", name, c.State, c.Host, err)
		}
	}
}

func anyOf(text, words string) bool {
	for _, w := range strings.Fields(words) {
		if strings.Contains(text, w) {
			return true
		}
	}
	return false
}

// If the host of a saved drain dies, the steps are withdrawn, the drain reports that the host is down, and its
// containers stay assigned to it.
func TestHostDiesBeforeItsDrain(t *testing.T) {
	t.Parallel()
	l, hosts := agenttest.NewCluster(t, 3)
	hosts[0].WaitForThreeVoters()
	follower, ctx := l.Followers()[0], t.Context()
	dying := follower.Config.Name
	other := l.Leader()
	for i := range 2 {
		other.RunOn(dying, fmt.Sprintf("web%d", i), 64<<20)
	}
	saved, err := other.Drain(ctx, dying, api.PlanRequest{Save: true})
	agenttest.Must(t, err)
	follower.Stop()
	agenttest.Eventually(t, "it is seen as down", func() error {
		all, err := other.Hosts(ctx)
		for _, h := range all {
			if h.Name == dying && h.Alive {
				err = errors.Join(err, errors.New("it looks alive"))
			}
		}
		return err
	})
	agenttest.Eventually(t, "the plan is approved", func() error { // the loss of a voter may cost an election
		_, err := other.ActOnPlan(ctx, saved.ID, "approve")
		return err
	})
	op := other.Finished(saved.ID)
	if op.Status != cluster.OpFailed || !strings.Contains(op.Error, "down") {
		t.Errorf("the drain is %s: %s", op.Status, op.Error)
	}
	for _, s := range op.Steps {
		if s.Status != cluster.StepWithdrawn || !strings.Contains(s.Reason, dying) {
			t.Errorf("the migration of %s is %s: %s", s.Name, s.Status, s.Reason)
		}
	}
	follower.Start()
	agenttest.Eventually(t, "its containers are as they were", func() error {
		for i := range 2 {
			c, err := other.Container(ctx, fmt.Sprintf("web%d", i))
			if err != nil || c.Host != dying || c.State != cluster.Running || c.Operation != "" {
				return fmt.Errorf("%s is %s on %s, %w", c.Name, c.State, c.Host, errors.Join(err))
			}
		}
		return nil
	})
}

// A person's decision about a host outlasts a maintenance that was planned before it.
func TestMaintenanceKeepsLaterHostState(t *testing.T) {
	t.Parallel()
	_, hosts := agenttest.NewCluster(t, 3)
	h, ctx := hosts[0], t.Context()
	h.WaitForThreeVoters()
	set := func(to cluster.HostState) {
		t.Helper()
		_, err := h.SetHostState(ctx, "host2", to)
		agenttest.Must(t, err)
	}
	const active, cordoned = cluster.HostActive, cluster.HostCordoned
	for _, c := range []struct{ saved, approved, paused, want cluster.HostState }{
		{saved: active, approved: cordoned, want: cordoned},
		{saved: cordoned, approved: active, want: active},
		{saved: cordoned, approved: cordoned, paused: active, want: active},
	} {
		set(c.saved)
		op, err := h.Maintain(ctx, api.PlanRequest{Hosts: []string{"host2"}, Save: true})
		agenttest.Must(t, err)
		set(c.approved)
		_, err = h.ActOnPlan(ctx, op.ID, "approve")
		agenttest.Must(t, err)
		waitUntilPaused(t, h, op.ID)
		if c.paused != "" {
			set(c.paused)
		}
		_, err = h.ActOnPlan(ctx, op.ID, "resume")
		agenttest.Must(t, err)
		op = h.Finished(op.ID)
		all, err := h.Hosts(ctx)
		agenttest.Must(t, err)
		if op.Status != cluster.OpDone || all[1].State != c.want {
			t.Errorf("%+v: the plan is %s, and %s is %s", c, op.Status, all[1].Name, all[1].State)
		}
	}
}

// A person finds a defect during the maintenance, and cordons the host. The containers must not return to it.
func TestCordonDuringMaintenanceRemains(t *testing.T) {
	t.Parallel()
	_, hosts := agenttest.NewCluster(t, 3)
	h, ctx := hosts[0], t.Context()
	h.WaitForThreeVoters()
	h.RunOn("host2", "web", 100<<20)
	for _, want := range []cluster.HostState{cluster.HostActive, cluster.HostCordoned} {
		op, err := h.Maintain(ctx, api.PlanRequest{Hosts: []string{"host2"}})
		agenttest.Must(t, err)
		waitUntilPaused(t, h, op.ID)
		if want == cluster.HostCordoned {
			_, err = h.SetHostState(ctx, "host2", want)
			agenttest.Must(t, err)
		}
		_, err = h.ActOnPlan(ctx, op.ID, "resume")
		agenttest.Must(t, err)
		op = h.Finished(op.ID)

		all, err := h.Hosts(ctx)
		agenttest.Must(t, err)
		web, err := h.Container(ctx, "web")
		agenttest.Must(t, err)
		returned := web.Host == "host2"
		if op.Status != cluster.OpDone || all[1].State != want || returned != (want == cluster.HostActive) {
			t.Errorf("the plan is %s (%s), host2 is %s instead of %s, and web is on %s",
				op.Status, op.Error, all[1].State, want, web.Host)
		}
	}
}

func waitUntilPaused(t *testing.T, h *agenttest.Host, plan string) {
	t.Helper()
	agenttest.Eventually(t, "the plan pauses", func() error {
		if now, err := h.Operation(t.Context(), plan, 0); err != nil || now.Status != cluster.OpPaused {
			return fmt.Errorf("it is %s, %w", now.Status, errors.Join(err))
		}
		return nil
	})
}

// Two containers that do not fit on the same host swap hosts through a third one.
func TestRequestedSwapUsesThirdHost(t *testing.T) {
	t.Parallel()
	_, hosts := agenttest.NewCluster(t, 3)
	h, ctx := hosts[0], t.Context()
	h.WaitForThreeVoters()
	h.RunOn("host1", "a", 700<<20)
	h.RunOn("host2", "b", 600<<20)
	var wanted []cluster.Move
	for name, to := range map[string]string{"a": "host2", "b": "host1"} {
		c, err := h.Container(ctx, name)
		agenttest.Must(t, err)
		wanted = append(wanted, cluster.Move{Container: c.ID, Name: name, From: c.Host, To: to, Why: "I want it there"})
	}
	op, err := h.Consolidate(ctx, api.PlanRequest{Steps: wanted})
	agenttest.Must(t, err)
	op = h.Finished(op.ID)
	if op.Status != cluster.OpDone || len(op.Steps) != 3 || op.Steps[0].To != "host3" || op.Steps[0].Cost.Bytes == 0 {
		t.Errorf("the plan is %s (%s): %+v", op.Status, op.Error, op.Steps)
	}
	for name, host := range map[string]string{"a": "host2", "b": "host1"} {
		if c, err := h.Container(ctx, name); err != nil || c.Host != host {
			t.Errorf("%s is on %s, %v", name, c.Host, err)
		}
	}
}
