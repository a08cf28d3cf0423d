package agent

import (
	"fmt"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/cluster"
)

// highPriority returns a request for a container that preempts those of priority 0.
func highPriority(name string, ram int64) api.CreateRequest {
	req := batchRequest(name, 0, ram)
	req.Rules.Priority, req.Start = 10, true
	return req
}

// fillHosts sets up two 1 GiB hosts with 300 and 600 MiB free, so that 700 MiB fit only after a migration.
func fillHosts(t *testing.T, l *testCluster) {
	t.Helper()
	l.grow(2)
	for name, r := range map[string]struct {
		host string
		ram  int64
	}{"small": {"host1", 300 << 20}, "big": {"host1", 400 << 20}, "other": {"host2", 400 << 20}} {
		_, err := l.hosts[0].Create(t.Context(), api.CreateRequest{Name: name, Template: "tiny", Host: r.host, Limits: cluster.Limits{RAM: r.ram}, Start: true})
		must(t, err)
	}
}

func (h *testHost) preemptions() (plans []api.Operation) {
	ops, err := h.Operations(h.t.Context())
	must(h.t, err)
	for _, op := range ops {
		if op.Kind == cluster.OpPreempt {
			plans = append(plans, op)
		}
	}
	return plans
}

func (h *testHost) waitUntilRunning(name string) (c api.Container) {
	h.t.Helper()
	eventually(h.t, name+" runs", func() (err error) {
		if c, err = h.Container(h.t.Context(), name); err == nil && c.State != cluster.Running {
			err = fmt.Errorf("it is %s: %s", c.State, c.Detail)
		}
		return err
	})
	return c
}

func TestPreempt(t *testing.T) {
	t.Parallel()
	l := &testCluster{t: t, engines: map[string]*fakeEngine{}}
	fillHosts(t, l)
	ctx, h := t.Context(), l.hosts[1]
	wait := highPriority("polite", 700<<20)
	wait.Rules.Preempt = cluster.PreemptNever
	_, err := h.Create(ctx, wait)
	wantCode(t, err, api.CodeNoFit)
	equal := highPriority("equal", 700<<20)
	equal.Rules.Priority = 0
	_, err = h.Create(ctx, equal)
	wantCode(t, err, api.CodeNoFit)

	p, err := h.Place(ctx, highPriority("vip", 700<<20))
	must(t, err)
	if p.Host != "" || p.CapacityOn != "host1" && p.CapacityOn != "host2" || len(p.Moves) != 1 || !strings.Contains(p.Why, "to free capacity") {
		t.Errorf("place says %+v", p)
	}
	c, err := h.Create(ctx, highPriority("vip", 700<<20))
	must(t, err)
	if !c.Waiting() {
		t.Errorf("it is on %s at once", c.Host)
	}
	c = h.waitUntilRunning("vip")
	plans := h.preemptions()
	if len(plans) != 1 || len(plans[0].Steps) != 1 || c.Host != plans[0].Host {
		t.Fatalf("it is on %s after %+v", c.Host, plans)
	}
	if op := h.finished(plans[0].ID); op.Status != cluster.OpDone || op.Error != "" {
		t.Errorf("the plan is %s: %s", op.Status, op.Error)
	}
	for _, name := range []string{"small", "big", "other"} {
		if c := h.waitUntilRunning(name); c.Restarted != 0 {
			t.Errorf("%s was restarted", name)
		}
	}
	if n := l.engines["host1"].startCount() + l.engines["host2"].startCount(); n != 5 { // four containers, and the fake counts a migration as a start
		t.Errorf("%d starts, so something was stopped", n)
	}
	// A batch is created completely or not at all.
	_, err = h.CreateMany(ctx, api.CreateManyRequest{Containers: []api.CreateRequest{highPriority("a", 600<<20), highPriority("b", 600<<20)}})
	wantCode(t, err, api.CodeNoFit)
}

// During a preemption the container reports what it waits for and the freed capacity is reserved. A new leader resumes
// the preemption, and destroying the container cancels it.
func TestPreemptionSurvivesLeaderChange(t *testing.T) {
	t.Parallel()
	l := &testCluster{t: t, engines: map[string]*fakeEngine{}}
	var hold atomic.Bool
	held := make(chan struct{}, 100)
	l.fail = func(*cluster.Operation) string {
		for hold.Load() {
			select {
			case held <- struct{}{}:
			default:
			}
			time.Sleep(10 * time.Millisecond)
		}
		return ""
	}
	defer hold.Store(false)
	l.grow(3)
	eventually(t, "three voters", func() error { return threeVoters(l.hosts[0]) })
	leader, f := l.leader(), l.followers()
	ctx := t.Context()
	_, err := f[0].SetHostState(ctx, leader.cfg.Name, cluster.HostCordoned)
	must(t, err)
	for i, ram := range []int64{300 << 20, 300 << 20, 300 << 20} {
		_, err := f[0].Create(ctx, api.CreateRequest{Name: fmt.Sprintf("web%d", i), Template: "tiny", Host: f[min(i, 1)].cfg.Name, Limits: cluster.Limits{RAM: ram}, Start: true})
		must(t, err)
	}
	hold.Store(true)
	_, err = f[0].Create(ctx, highPriority("vip", 1000<<20))
	must(t, err)
	<-held // the migration is in progress
	plan := f[0].preemptions()[0]
	eventually(t, "it says what it waits for", func() error {
		c, err := f[0].Container(ctx, "vip")
		if err == nil && !strings.Contains(c.Detail, "waiting for plan "+plan.ID+", which frees capacity on "+plan.Host) {
			err = fmt.Errorf("it says %q", c.Detail)
		}
		return err
	})
	if _, err := f[0].Create(ctx, batchRequest("thief", 0, 300<<20)); api.CodeOf(err) != api.CodeNoFit {
		t.Errorf("another container got the capacity: %v", err)
	}
	leader.stop()
	hold.Store(false)
	if op := f[1].finished(plan.ID); op.Status != cluster.OpDone || op.Error != "" {
		t.Errorf("under the new leader the plan is %s: %s", op.Status, op.Error)
	}
	if c := f[1].waitUntilRunning("vip"); c.Host != plan.Host {
		t.Errorf("it is on %s, capacity was freed on %s", c.Host, plan.Host)
	}
}

func TestStalePreemption(t *testing.T) {
	t.Parallel()
	l, held, release := heldMigrations(t, 0)
	for i, host := range []string{"host1", "host1", "host2"} {
		_, err := l.hosts[0].Create(t.Context(), api.CreateRequest{
			Name: fmt.Sprintf("web%d", i), Template: "tiny", Host: host, Limits: cluster.Limits{RAM: 300 << 20}, Start: true,
		})
		must(t, err)
	}
	h := l.hosts[0]
	_, err := h.Create(t.Context(), highPriority("vip", 1000<<20))
	must(t, err)
	<-held
	_, err = h.Action(t.Context(), "vip", "destroy", api.ActionRequest{Force: true})
	must(t, err)
	close(release)
	op := h.finished(h.preemptions()[0].ID)
	if op.Status != cluster.OpDone || !strings.Contains(op.Error, "no longer exists") {
		t.Errorf("the plan is %s: %s", op.Status, op.Error)
	}
}

// A failed preemption is retried after a delay. So is one that a user stopped, but the delay is short.
func TestFailedPreemptionIsDelayed(t *testing.T) {
	t.Parallel()
	l := &testCluster{t: t, engines: map[string]*fakeEngine{}}
	l.fail = func(*cluster.Operation) string { return "the target has no CRIU" }
	fillHosts(t, l)
	_, err := l.hosts[0].Create(t.Context(), highPriority("vip", 700<<20))
	must(t, err)
	eventually(t, "it says when it is tried again", func() error {
		c, err := l.hosts[0].Container(t.Context(), "vip")
		if err == nil && !strings.Contains(c.Detail, "retried after") {
			err = fmt.Errorf("it says %q", c.Detail)
		}
		return err
	})
	if plans := l.hosts[0].preemptions(); len(plans) != 1 || plans[0].Status != cluster.OpFailed {
		t.Errorf("the plans are %+v", plans)
	}
}
