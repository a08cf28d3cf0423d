package leader_test

import (
	"errors"
	"fmt"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/vzcluster/vzcluster/agent/agenttest"
	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/migrate"
)

// A short-lived exec command does not reach the replicated state.
func TestTransientBlockerIsNotReported(t *testing.T) {
	t.Parallel()
	l := &agenttest.Cluster{T: t}
	var looks atomic.Int64
	l.SourceBlockers = func(int) []api.Blocker {
		if looks.Add(1)%2 == 1 {
			return []api.Blocker{{Process: "7 ls", What: "it was started from outside", Remedy: "end it"}}
		}
		return []api.Blocker{}
	}
	l.Grow(1)
	l.Hosts[0].Run("web", 64<<20)
	agenttest.Eventually(t, "some checks", func() error {
		c := l.Hosts[0].Node().Store.State().Find("web")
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
	l := &agenttest.Cluster{T: t, PreflightInterval: time.Hour}
	var bpf atomic.Bool
	l.SourceBlockers = func(int) []api.Blocker {
		if bpf.Load() {
			return []api.Blocker{{Process: "7 trace", What: "it has a BPF program open", Remedy: "stop it"}}
		}
		return []api.Blocker{}
	}
	l.OnMigration = func(*cluster.Operation) string { bpf.Store(true); return "criu: Can't dump" }
	l.Grow(2)
	h := l.Hosts[0]
	h.Run("web", 64<<20)
	blockedBy := func(want string) func() error {
		return func() error {
			c := h.Node().Store.State().Find("web")
			if c == nil || c.Preflight == nil || !strings.Contains(c.Immovable(), want) ||
				want == "" && c.Immovable() != "" {
				return fmt.Errorf("web is %+v", c)
			}
			return nil
		}
	}
	agenttest.Eventually(t, "a start is noticed", blockedBy(""))
	op, err := h.Migrate(t.Context(), "web", api.MigrateRequest{})
	agenttest.Must(t, err)
	if op = h.Finished(op.ID); op.Status != cluster.OpAborted {
		t.Fatalf("the migration is %s", op.Status)
	}
	agenttest.Eventually(t, "the blocker of a failed migration is recorded", blockedBy("7 trace"))
}

// An unsuitable target rejects the container before the migration starts. CRIU logs are fetched from both hosts.
func TestTargetIsChecked(t *testing.T) {
	t.Parallel()
	l := &agenttest.Cluster{T: t}
	l.TargetBlockers = func(c *cluster.Container, o migrate.SourceInfo) []migrate.Blocker {
		if !o.Live || o.Need.RAM != int64(c.ID) { // the requirement comes from the owner's copy
			return nil
		}
		return []migrate.Blocker{{What: "the CPU of it lacks avx2", Remedy: "choose another host"}}
	}
	l.SourceBlockers = func(int) []api.Blocker { return []api.Blocker{} }
	l.Grow(2)
	h := l.Hosts[0]
	h.Run("web", 64<<20)
	agenttest.Eventually(t, "the container runs", func() error {
		if c := h.Node().Store.State().Find("web"); c == nil || c.State != cluster.Running {
			return fmt.Errorf("it is %+v", c)
		}
		return nil
	})
	v, err := h.Preflight(t.Context(), "web", api.MigrateRequest{})
	agenttest.Must(t, err)
	if v.OK || len(v.Blockers) != 1 || v.To == "" || !strings.Contains(v.Blockers[0].What, "avx2") {
		t.Errorf("the check says %+v", v)
	}
	for limit, blockers := range map[int64]int{1: 2, 60_000: 1} {
		v, err := h.Preflight(t.Context(), "web", api.MigrateRequest{MaxDowntimeMS: limit})
		if err != nil || len(v.Blockers) != blockers ||
			blockers == 2 && !strings.Contains(v.Blockers[1].What, "the limit is 1ms") {
			t.Errorf("with a limit of %d ms, the check says %+v, %v", limit, v, err)
		}
	}
	if _, err := h.Preflight(t.Context(), "web",
		api.MigrateRequest{Mode: cluster.ModeOffline, MaxDowntimeMS: 1}); api.CodeOf(err) != api.CodeRefused {
		t.Errorf("the check of an offline migration with a downtime limit: %v", err)
	}
	_, err = h.Migrate(t.Context(), "web", api.MigrateRequest{})
	if api.CodeOf(err) != api.CodeRefused || !strings.Contains(err.Error(), "avx2") ||
		!strings.Contains(err.Error(), "choose another host") {
		t.Errorf("the migration was refused with %v", err)
	}
	if n := len(h.Node().Store.State().Operations()); n != 0 {
		t.Errorf("%d operations were begun", n)
	}
	for _, r := range []api.MigrateRequest{{Mode: "warm"}, {Mode: "LIVE", CheckOnly: true}, {MaxDowntimeMS: -1}} {
		if _, err := h.Migrate(t.Context(), "web", r); api.CodeOf(err) != api.CodeUsage {
			t.Errorf("%+v was answered with %v", r, err)
		}
	}
	op, err := h.Migrate(t.Context(), "web", api.MigrateRequest{Mode: cluster.ModeOffline})
	agenttest.Must(t, err)
	op = h.Finished(op.ID)
	for _, h := range l.Hosts { // every host forwards to the source
		w, err := h.Watch(t.Context(), op.ID, 0)
		if err != nil || w.Progress == nil || w.Progress.Stages[0].Name != op.ID+" on "+op.From {
			t.Errorf("asked on %s, it is %+v (%v)", h.Config.Name, w.Progress, err)
		}
	}
	var log strings.Builder
	agenttest.Must(t, h.OperationLog(t.Context(), op.ID, &log))
	for _, host := range []string{op.From, op.To} {
		if !strings.Contains(log.String(), "== "+host+": dump.log ==\nError of "+op.ID+" on "+host) {
			t.Errorf("the log of %s is not in %q", host, log.String())
		}
	}
	if err := h.OperationLog(t.Context(), "../x", &log); api.CodeOf(err) != api.CodeNotFound {
		t.Errorf("the log of nothing: %v", err)
	}
}

// A container that blocks its check does not keep the result of another one from the replicated state.
func TestABlockedCheckDoesNotDelayOthers(t *testing.T) {
	t.Parallel()
	l := &agenttest.Cluster{T: t}
	var blocked atomic.Int64 // CTID
	l.SourceBlockers = func(id int) []api.Blocker {
		if blocked.CompareAndSwap(0, int64(id)) {
			<-t.Context().Done()
		}
		return []api.Blocker{}
	}
	l.Grow(1)
	h := l.Hosts[0]
	h.Run("stuck", 64<<20)
	agenttest.Eventually(t, "the first check", func() error {
		if blocked.Load() == 0 {
			return errors.New("it has not begun")
		}
		return nil
	})
	h.Run("web", 64<<20)
	agenttest.Eventually(t, "the check of the other container", func() error {
		if c := h.Node().Store.State().Find("web"); c == nil || c.Preflight == nil {
			return fmt.Errorf("web is %+v", c)
		}
		return nil
	})
}
