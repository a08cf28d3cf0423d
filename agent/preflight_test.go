package agent

import (
	"fmt"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/migrate"
)

// Live migration blockers are replicated before any migration is requested, and plans take them into account. A blocked
// container is stopped and migrated only on request.
func TestPlansUsePreflightResults(t *testing.T) {
	t.Parallel()
	l := &testCluster{t: t, engines: map[string]*fakeEngine{}}
	var blocked atomic.Bool
	var looks atomic.Int64
	blocked.Store(true)
	l.sourceBlockers = func(int) []api.Blocker {
		if n := looks.Add(1); blocked.Load() { // each check sees a different process with that name
			return []api.Blocker{{Process: fmt.Sprintf("%d dockerd", n), What: "it has a BPF program open", Remedy: "stop it"}}
		}
		return []api.Blocker{}
	}
	l.grow(2)
	h := l.hosts[0]
	h.create("web", 64<<20)
	migratable := func(want bool) func() error {
		return func() error {
			for _, h := range l.hosts {
				c := h.node().store.State().Find("web")
				if c == nil || c.Preflight == nil || (c.Immovable() == "") != want {
					return fmt.Errorf("%s has %+v", h.cfg.Name, c)
				}
			}
			return nil
		}
	}
	eventually(t, "the preflight result on every host", migratable(false))
	c := h.node().store.State().Find("web")
	verdict, seen := c.Preflight, looks.Load()
	eventually(t, "more checks", func() error {
		if looks.Load() < seen+3 {
			return fmt.Errorf("%d looks", looks.Load())
		}
		return nil
	})
	if now := h.node().store.State().Find("web"); now.Preflight != verdict {
		t.Errorf("the same verdict was reported again: %+v", now.Preflight)
	}
	if _, err := h.Drain(t.Context(), c.Host, api.PlanRequest{}); err == nil || !strings.Contains(err.Error(), "web: it cannot be migrated live") {
		t.Errorf("the drain was refused with %v", err)
	}
	plan, err := h.Drain(t.Context(), c.Host, api.PlanRequest{DryRun: true, Offline: true})
	must(t, err)
	if len(plan.Steps) != 1 || plan.Steps[0].Mode != cluster.ModeNearLive || !strings.Contains(plan.Steps[0].Why, "dockerd") {
		t.Errorf("with offline migrations the plan is %+v", plan.Steps)
	}
	op, err := h.Drain(t.Context(), c.Host, api.PlanRequest{Offline: true})
	must(t, err)
	op = h.finished(op.ID)
	if m, err := h.Operation(t.Context(), op.Steps[0].Operation, 0); err != nil || m.Mode != cluster.ModeNearLive || op.Status != cluster.OpDone {
		t.Errorf("its migration was %+v (%v), the drain %s: %s", m, err, op.Status, op.Error)
	}
	blocked.Store(false)
	eventually(t, "the blocker is cleared", migratable(true))
}

// A short-lived exec command does not reach the replicated state.
func TestTransientBlockerIsNotReported(t *testing.T) {
	t.Parallel()
	l := &testCluster{t: t, engines: map[string]*fakeEngine{}}
	var looks atomic.Int64
	l.sourceBlockers = func(int) []api.Blocker {
		if looks.Add(1)%2 == 1 {
			return []api.Blocker{{Process: "7 ls", What: "it was started from outside", Remedy: "end it"}}
		}
		return []api.Blocker{}
	}
	l.grow(1)
	l.hosts[0].create("web", 64<<20)
	eventually(t, "some checks", func() error {
		c := l.hosts[0].node().store.State().Find("web")
		if c != nil && c.Immovable() != "" {
			t.Fatalf("it was reported: %s", c.Immovable())
		}
		if looks.Load() < 6 {
			return fmt.Errorf("%d looks", looks.Load())
		}
		return nil
	})
}

// An event on a container refreshes its preflight result long before the next periodic check.
func TestEventsRefreshPreflightResults(t *testing.T) {
	t.Parallel()
	l := &testCluster{t: t, engines: map[string]*fakeEngine{}, preflightInterval: time.Hour}
	var bpf atomic.Bool
	l.sourceBlockers = func(int) []api.Blocker {
		if bpf.Load() {
			return []api.Blocker{{Process: "7 trace", What: "it has a BPF program open", Remedy: "stop it"}}
		}
		return []api.Blocker{}
	}
	l.fail = func(*cluster.Operation) string { bpf.Store(true); return "criu: Can't dump" }
	l.grow(2)
	h := l.hosts[0]
	h.create("web", 64<<20)
	blockedBy := func(want string) func() error {
		return func() error {
			c := h.node().store.State().Find("web")
			if c == nil || c.Preflight == nil || !strings.Contains(c.Immovable(), want) || want == "" && c.Immovable() != "" {
				return fmt.Errorf("web is %+v", c)
			}
			return nil
		}
	}
	eventually(t, "a start is noticed", blockedBy(""))
	op, err := h.Migrate(t.Context(), "web", api.MigrateRequest{})
	must(t, err)
	if op = h.finished(op.ID); op.Status != cluster.OpAborted {
		t.Fatalf("the migration is %s", op.Status)
	}
	eventually(t, "the blocker of a failed migration is recorded", blockedBy("7 trace"))
}

// An unsuitable target rejects the container before the migration starts. CRIU logs are fetched from both hosts.
func TestTargetIsChecked(t *testing.T) {
	t.Parallel()
	l := &testCluster{t: t, engines: map[string]*fakeEngine{}}
	l.targetBlockers = func(c *cluster.Container, o migrate.SourceInfo) []migrate.Blocker {
		if !o.Live || o.Need.RAM != int64(c.ID) { // the requirement comes from the owner's copy
			return nil
		}
		return []migrate.Blocker{{What: "the CPU of it lacks avx2", Remedy: "choose another host"}}
	}
	l.sourceBlockers = func(int) []api.Blocker { return []api.Blocker{} }
	l.grow(2)
	h := l.hosts[0]
	h.create("web", 64<<20)
	eventually(t, "the container runs", func() error {
		if c := h.node().store.State().Find("web"); c == nil || c.State != cluster.Running {
			return fmt.Errorf("it is %+v", c)
		}
		return nil
	})
	v, err := h.Preflight(t.Context(), "web", api.MigrateRequest{})
	must(t, err)
	if v.OK || len(v.Blockers) != 1 || v.To == "" || !strings.Contains(v.Blockers[0].What, "avx2") {
		t.Errorf("the check says %+v", v)
	}
	for limit, blockers := range map[int64]int{1: 2, 60_000: 1} {
		v, err := h.Preflight(t.Context(), "web", api.MigrateRequest{MaxDowntimeMS: limit})
		if err != nil || len(v.Blockers) != blockers || blockers == 2 && !strings.Contains(v.Blockers[1].What, "the limit is 1ms") {
			t.Errorf("with a limit of %d ms, the check says %+v, %v", limit, v, err)
		}
	}
	if _, err := h.Preflight(t.Context(), "web", api.MigrateRequest{Mode: cluster.ModeOffline, MaxDowntimeMS: 1}); api.CodeOf(err) != api.CodeRefused {
		t.Errorf("the check of an offline migration with a downtime limit: %v", err)
	}
	_, err = h.Migrate(t.Context(), "web", api.MigrateRequest{})
	if api.CodeOf(err) != api.CodeRefused || !strings.Contains(err.Error(), "avx2") || !strings.Contains(err.Error(), "choose another host") {
		t.Errorf("the migration was refused with %v", err)
	}
	if n := len(h.node().store.State().Operations()); n != 0 {
		t.Errorf("%d operations were begun", n)
	}
	for _, r := range []api.MigrateRequest{{Mode: "warm"}, {Mode: "LIVE", CheckOnly: true}, {MaxDowntimeMS: -1}} {
		if _, err := h.Migrate(t.Context(), "web", r); api.CodeOf(err) != api.CodeUsage {
			t.Errorf("%+v was answered with %v", r, err)
		}
	}
	op, err := h.Migrate(t.Context(), "web", api.MigrateRequest{Mode: cluster.ModeOffline})
	must(t, err)
	op = h.finished(op.ID)
	for _, h := range l.hosts { // every host forwards to the source
		w, err := h.Watch(t.Context(), op.ID, 0)
		if err != nil || w.Progress == nil || w.Progress.Stages[0].Name != op.ID+" on "+op.From {
			t.Errorf("asked on %s, it is %+v (%v)", h.cfg.Name, w.Progress, err)
		}
	}
	var log strings.Builder
	must(t, h.OperationLog(t.Context(), op.ID, &log))
	for _, host := range []string{op.From, op.To} {
		if !strings.Contains(log.String(), "== "+host+": dump.log ==\nError of "+op.ID+" on "+host) {
			t.Errorf("the log of %s is not in %q", host, log.String())
		}
	}
	if err := h.OperationLog(t.Context(), "../x", &log); api.CodeOf(err) != api.CodeNotFound {
		t.Errorf("the log of nothing: %v", err)
	}
}
