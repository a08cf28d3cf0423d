package agent

import (
	"errors"
	"fmt"
	"strings"
	"testing"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/cluster"
)

// createOn creates a running container on a host, retrying during an election.
func (h *testHost) createOn(host, name string, ram int64) {
	h.t.Helper()
	eventually(h.t, name+" runs", func() error {
		if c, err := h.Container(h.t.Context(), name); err == nil && c.State == cluster.Running {
			return nil
		}
		_, err := h.Create(h.t.Context(), api.CreateRequest{Name: name, Template: "tiny", Host: host, Limits: cluster.Limits{RAM: ram}, Start: true})
		return err
	})
}

// During the first migration of a drain, one container is destroyed and another grows. Both steps are withdrawn with
// reasons, a second drain of the host is rejected, and the remaining container migrates.
func TestStalePlanStepsAreWithdrawn(t *testing.T) {
	t.Parallel()
	l, held, release := heldMigrations(t, 3)
	h, ctx := l.hosts[0], t.Context()
	op, err := h.Drain(ctx, "host1", api.PlanRequest{Parallel: 1})
	must(t, err)
	<-held
	first, gone, grown := op.Steps[0].Name, op.Steps[1].Name, op.Steps[2].Name
	_, err = h.Drain(ctx, "host1", api.PlanRequest{})
	wantCode(t, err, api.CodeConflict)
	if !strings.Contains(err.Error(), op.ID) {
		t.Errorf("the refusal does not name the plan: %v", err)
	}
	_, err = h.Rebalance(ctx, api.PlanRequest{Steps: []cluster.Move{{Container: op.Steps[2].Container, Name: grown, From: "host1", To: "host2"}}})
	wantCode(t, err, api.CodeConflict)
	_, err = h.Action(ctx, gone, "destroy", api.ActionRequest{Now: true, Force: true})
	must(t, err)
	rest := int64(700 << 20)
	h.createOn("host2", "big", 600<<20)
	_, err = h.Set(ctx, grown, api.SetRequest{RAM: &rest})
	must(t, err)
	close(release)
	op = h.finished(op.ID)
	if op.Status != cluster.OpFailed || !strings.Contains(op.Error, grown+" stays") {
		t.Errorf("the drain is %s: %s", op.Status, op.Error)
	}
	for _, s := range op.Steps[:3] {
		want := map[string]string{first: "", gone: "destroyed exists", grown: "memory"}[s.Name]
		if (want == "") != (s.Status == cluster.StepDone) || want != "" && (s.Status != cluster.StepWithdrawn || !anyOf(s.Reason, want)) {
			t.Errorf("the migration of %s is %s: %s", s.Name, s.Status, s.Reason)
		}
	}
	for name, host := range map[string]string{first: "host2", grown: "host1"} {
		if c, err := h.Container(ctx, name); err != nil || c.Host != host || c.State != cluster.Running || c.Operation != "" {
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
	l, hosts := newCluster(t, 3)
	eventually(t, "three voters", func() error { return threeVoters(hosts[0]) })
	follower, ctx := l.followers()[0], t.Context()
	dying := follower.cfg.Name
	other := l.leader()
	for i := range 2 {
		other.createOn(dying, fmt.Sprintf("web%d", i), 64<<20)
	}
	saved, err := other.Drain(ctx, dying, api.PlanRequest{Save: true})
	must(t, err)
	follower.stop()
	eventually(t, "it is seen as down", func() error {
		all, err := other.Hosts(ctx)
		for _, h := range all {
			if h.Name == dying && h.Alive {
				err = errors.Join(err, errors.New("it looks alive"))
			}
		}
		return err
	})
	eventually(t, "the plan is approved", func() error { // the loss of a voter may cost an election
		_, err := other.ActOnPlan(ctx, saved.ID, "approve")
		return err
	})
	op := other.finished(saved.ID)
	if op.Status != cluster.OpFailed || !strings.Contains(op.Error, "down") {
		t.Errorf("the drain is %s: %s", op.Status, op.Error)
	}
	for _, s := range op.Steps {
		if s.Status != cluster.StepWithdrawn || !strings.Contains(s.Reason, dying) {
			t.Errorf("the migration of %s is %s: %s", s.Name, s.Status, s.Reason)
		}
	}
	follower.start()
	eventually(t, "its containers are as they were", func() error {
		for i := range 2 {
			c, err := other.Container(ctx, fmt.Sprintf("web%d", i))
			if err != nil || c.Host != dying || c.State != cluster.Running || c.Operation != "" {
				return fmt.Errorf("%s is %s on %s, %w", c.Name, c.State, c.Host, errors.Join(err))
			}
		}
		return nil
	})
}

// Two containers that do not fit on the same host swap hosts through a third one.
func TestRequestedSwapUsesThirdHost(t *testing.T) {
	t.Parallel()
	_, hosts := newCluster(t, 3)
	h, ctx := hosts[0], t.Context()
	eventually(t, "three voters", func() error { return threeVoters(h) })
	h.createOn("host1", "a", 700<<20)
	h.createOn("host2", "b", 600<<20)
	var wanted []cluster.Move
	for name, to := range map[string]string{"a": "host2", "b": "host1"} {
		c, err := h.Container(ctx, name)
		must(t, err)
		wanted = append(wanted, cluster.Move{Container: c.ID, Name: name, From: c.Host, To: to, Why: "I want it there"})
	}
	op, err := h.Consolidate(ctx, api.PlanRequest{Steps: wanted})
	must(t, err)
	op = h.finished(op.ID)
	if op.Status != cluster.OpDone || len(op.Steps) != 3 || op.Steps[0].To != "host3" || op.Steps[0].Cost.Bytes == 0 {
		t.Errorf("the plan is %s (%s): %+v", op.Status, op.Error, op.Steps)
	}
	for name, host := range map[string]string{"a": "host2", "b": "host1"} {
		if c, err := h.Container(ctx, name); err != nil || c.Host != host {
			t.Errorf("%s is on %s, %v", name, c.Host, err)
		}
	}
}

// Under the survive policy, a container that would leave too little spare capacity waits and names the host whose loss
// could not be absorbed. It is placed when the policy is turned off.
func TestNewContainersKeepTheClusterSafe(t *testing.T) {
	t.Parallel()
	_, hosts := newCluster(t, 2)
	h, ctx := hosts[0], t.Context()
	h.createOn("host1", "a", 500<<20)
	_, err := h.UpdateSettings(ctx, api.Settings{Policy: cluster.Policy{Survive: true}})
	must(t, err)
	ask := api.CreateRequest{Name: "b", Template: "tiny", Limits: cluster.Limits{RAM: 600 << 20}, Start: true}
	_, err = h.Create(ctx, ask)
	wantCode(t, err, api.CodeNoFit)
	if !strings.Contains(err.Error(), "could not survive the loss of host") {
		t.Errorf("the refusal is %v", err)
	}
	ask.WaitForCapacity = true
	c, err := h.Create(ctx, ask)
	must(t, err)
	if c.Host != "" || !strings.Contains(c.Detail, "could not survive the loss of host") {
		t.Errorf("it waits on %q: %s", c.Host, c.Detail)
	}
	_, err = h.UpdateSettings(ctx, api.Settings{})
	must(t, err)
	eventually(t, "it runs", func() error {
		c, err := h.Container(ctx, "b")
		if err == nil && c.State != cluster.Running {
			err = fmt.Errorf("it is %s: %s", c.State, c.Detail)
		}
		return err
	})
}

// A container whose constraint no host satisfies is rejected without leftovers, or waits until a host satisfies it.
func TestImpossibleConstraint(t *testing.T) {
	t.Parallel()
	_, hosts := newCluster(t, 2)
	h, ctx := hosts[0], t.Context()
	ask := api.CreateRequest{Name: "web", Template: "tiny", Limits: cluster.Limits{RAM: 64 << 20}, Start: true}
	ask.Rules.Constraints = []cluster.Constraint{{Key: "rack", Op: cluster.OpIn, Values: []string{"7"}}}
	_, err := h.Create(ctx, ask)
	wantCode(t, err, api.CodeNoFit)
	if !strings.Contains(err.Error(), "constraint rack=7 not met") {
		t.Errorf("the refusal is %v", err)
	}
	_, err = h.Container(ctx, "web")
	wantCode(t, err, api.CodeNotFound)
	ask.WaitForCapacity = true
	c, err := h.Create(ctx, ask)
	must(t, err)
	if c.Host != "" || !strings.Contains(c.Detail, "constraint rack=7 not met") {
		t.Errorf("it waits on %q: %s", c.Host, c.Detail)
	}
	_, err = h.SetHost(ctx, "host2", api.HostSetRequest{Labels: map[string]string{"rack": "7"}})
	must(t, err)
	eventually(t, "it runs where it may", func() error {
		c, err := h.Container(ctx, "web")
		if err == nil && (c.State != cluster.Running || c.Host != "host2") {
			err = fmt.Errorf("it is %s on %q: %s", c.State, c.Host, c.Detail)
		}
		return err
	})
}
