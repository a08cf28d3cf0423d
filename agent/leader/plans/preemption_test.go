package plans_test

import (
	"fmt"
	"strings"
	"testing"

	"github.com/vzcluster/vzcluster/agent/agenttest"
	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/cluster"
)

// highPriority returns a request for a container that preempts those of priority 0.
func highPriority(name string, ram int64) api.CreateRequest {
	req := agenttest.Request(name, 0, ram)
	req.Rules.Priority, req.Start = 10, true
	return req
}

// fillHosts sets up two 1 GiB hosts with 300 and 600 MiB free, so that 700 MiB fit only after a migration.
func fillHosts(t *testing.T, l *agenttest.Cluster) {
	t.Helper()
	l.Grow(2)
	for name, r := range map[string]struct {
		host string
		ram  int64
	}{"small": {"host1", 300 << 20}, "big": {"host1", 400 << 20}, "other": {"host2", 400 << 20}} {
		_, err := l.Hosts[0].Create(t.Context(),
			api.CreateRequest{
				Spec: cluster.Spec{Name: name, Template: "tiny", Limits: cluster.Limits{RAM: r.ram}}, Host: r.host,
				Start: true,
			})
		agenttest.Must(t, err)
	}
}

func preemptions(h *agenttest.Host) (plans []api.Operation) {
	ops, err := h.Operations(h.T.Context())
	agenttest.Must(h.T, err)
	for _, op := range ops {
		if op.Kind == cluster.OpPreempt {
			plans = append(plans, op)
		}
	}
	return plans
}

func waitUntilRunning(h *agenttest.Host, name string) (c api.Container) {
	h.T.Helper()
	agenttest.Eventually(h.T, name+" runs", func() (err error) {
		if c, err = h.Container(h.T.Context(), name); err == nil && c.State != cluster.Running {
			err = fmt.Errorf("it is %s: %s", c.State, c.Detail)
		}
		return err
	})
	return c
}

func TestPreempt(t *testing.T) {
	t.Parallel()
	l := &agenttest.Cluster{T: t}
	fillHosts(t, l)
	ctx, h := t.Context(), l.Hosts[1]
	wait := highPriority("polite", 700<<20)
	wait.Rules.Preempt = cluster.PreemptNever
	_, err := h.Create(ctx, wait)
	agenttest.WantError(t, err, api.CodeNoFit)
	equal := highPriority("equal", 700<<20)
	equal.Rules.Priority = 0
	_, err = h.Create(ctx, equal)
	agenttest.WantError(t, err, api.CodeNoFit)

	p, err := h.Place(ctx, highPriority("vip", 700<<20))
	agenttest.Must(t, err)
	if p.Host != "" || p.CapacityOn != "host1" && p.CapacityOn != "host2" || len(p.Moves) != 1 ||
		!strings.Contains(p.Why, "to free capacity") {
		t.Errorf("place says %+v", p)
	}
	c, err := h.Create(ctx, highPriority("vip", 700<<20))
	agenttest.Must(t, err)
	if !c.Waiting() {
		t.Errorf("it is on %s at once", c.Host)
	}
	c = waitUntilRunning(h, "vip")
	plans := preemptions(h)
	if len(plans) != 1 || len(plans[0].Steps) != 1 || c.Host != plans[0].Host {
		t.Fatalf("it is on %s after %+v", c.Host, plans)
	}
	if op := h.Finished(plans[0].ID); op.Status != cluster.OpDone || op.Error != "" {
		t.Errorf("the plan is %s: %s", op.Status, op.Error)
	}
	for _, name := range []string{"small", "big", "other"} {
		if c := waitUntilRunning(h, name); c.Restarted != 0 {
			t.Errorf("%s was restarted", name)
		}
	}
	// four containers, and the fake counts a migration as a start
	if n := l.Host("host1").Engine.StartCount() + l.Host("host2").Engine.StartCount(); n != 5 {
		t.Errorf("%d starts, so something was stopped", n)
	}
	// A batch is created completely or not at all.
	_, err = h.CreateMany(ctx,
		api.CreateManyRequest{Containers: []api.CreateRequest{highPriority("a", 600<<20), highPriority("b", 600<<20)}})
	agenttest.WantError(t, err, api.CodeNoFit)
}

// During a preemption the container reports what it waits for and the freed capacity is reserved. A new leader resumes
// the preemption, and destroying the container cancels it.
func TestPreemptionSurvivesLeaderChange(t *testing.T) {
	t.Parallel()
	l, hold, held := holdableMigrations(t)
	defer hold.Store(false)
	leader, f := l.Leader(), l.Followers()
	ctx := t.Context()
	_, err := f[0].SetHostState(ctx, leader.Config.Name, cluster.HostCordoned)
	agenttest.Must(t, err)
	for i, ram := range []int64{300 << 20, 300 << 20, 300 << 20} {
		_, err := f[0].Create(ctx,
			api.CreateRequest{
				Spec: cluster.Spec{Name: fmt.Sprintf("web%d", i), Template: "tiny", Limits: cluster.Limits{RAM: ram}},
				Host: f[min(i, 1)].Config.Name, Start: true,
			})
		agenttest.Must(t, err)
	}
	hold.Store(true)
	_, err = f[0].Create(ctx, highPriority("vip", 1000<<20))
	agenttest.Must(t, err)
	<-held // the migration is in progress
	plan := preemptions(f[0])[0]
	agenttest.Eventually(t, "it says what it waits for", func() error {
		c, err := f[0].Container(ctx, "vip")
		if err == nil && !strings.Contains(c.Detail,
			"waiting for plan "+plan.ID+", which frees capacity on "+plan.Host) {
			err = fmt.Errorf("it says %q", c.Detail)
		}
		return err
	})
	if _, err := f[0].Create(ctx, agenttest.Request("thief", 0, 300<<20)); api.CodeOf(err) != api.CodeNoFit {
		t.Errorf("another container got the capacity: %v", err)
	}
	leader.Stop()
	hold.Store(false)
	if op := f[1].Finished(plan.ID); op.Status != cluster.OpDone || op.Error != "" {
		t.Errorf("under the new leader the plan is %s: %s", op.Status, op.Error)
	}
	if c := waitUntilRunning(f[1], "vip"); c.Host != plan.Host {
		t.Errorf("it is on %s, capacity was freed on %s", c.Host, plan.Host)
	}
}

func TestStalePreemption(t *testing.T) {
	t.Parallel()
	l, held, release := heldMigrations(t, 0)
	for i, host := range []string{"host1", "host1", "host2"} {
		_, err := l.Hosts[0].Create(t.Context(), api.CreateRequest{
			Spec: cluster.Spec{Name: fmt.Sprintf("web%d", i), Template: "tiny", Limits: cluster.Limits{RAM: 300 << 20}},
			Host: host, Start: true,
		})
		agenttest.Must(t, err)
	}
	h := l.Hosts[0]
	_, err := h.Create(t.Context(), highPriority("vip", 1000<<20))
	agenttest.Must(t, err)
	<-held
	_, err = h.Action(t.Context(), "vip", "destroy", api.ActionRequest{Force: true})
	agenttest.Must(t, err)
	close(release)
	op := h.Finished(preemptions(h)[0].ID)
	if op.Status != cluster.OpDone || !strings.Contains(op.Error, "no longer exists") {
		t.Errorf("the plan is %s: %s", op.Status, op.Error)
	}
}

// A failed preemption is retried after a delay. So is one that a user stopped, but the delay is short.
func TestFailedPreemptionIsDelayed(t *testing.T) {
	t.Parallel()
	l := &agenttest.Cluster{T: t}
	l.OnMigration = func(*cluster.Operation) string { return "the target has no CRIU" }
	fillHosts(t, l)
	_, err := l.Hosts[0].Create(t.Context(), highPriority("vip", 700<<20))
	agenttest.Must(t, err)
	agenttest.Eventually(t, "it says when it is tried again", func() error {
		c, err := l.Hosts[0].Container(t.Context(), "vip")
		if err == nil && !strings.Contains(c.Detail, "retried after") {
			err = fmt.Errorf("it says %q", c.Detail)
		}
		return err
	})
	if plans := preemptions(l.Hosts[0]); len(plans) != 1 || plans[0].Status != cluster.OpFailed {
		t.Errorf("the plans are %+v", plans)
	}
}
