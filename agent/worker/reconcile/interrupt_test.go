package reconcile_test

import (
	"context"
	"fmt"
	"net/http"
	"os"
	"strings"
	"sync"
	"testing"

	"github.com/vzcluster/vzcluster/agent/agenttest"
	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/runtime/sys/stall"
)

// hangAt makes a step of the engine hang once, until it is interrupted. The channel is closed when it begins.
func hangAt(h *agenttest.Host, step string) <-chan struct{} {
	reached := make(chan struct{})
	var once sync.Once
	h.Engine.With(func(e *agenttest.Engine) {
		e.Fault = func(ctx context.Context, at string) (err error) {
			if at == step {
				once.Do(func() { close(reached); <-ctx.Done(); err = ctx.Err() })
			}
			return err
		}
	})
	return reached
}

func inBackground(do func() error) <-chan error {
	result := make(chan error, 1)
	go func() { result <- do() }()
	return result
}

// A stop undoes a switch at each step before the exchange of the layers. Afterwards, the switch is completed.
func TestStopSwitch(t *testing.T) {
	t.Parallel()
	c := newSwitchCase(t)
	for _, step := range []string{"copy", "check", "restore", "replaced"} {
		reached := hangAt(c.Host, step)
		switched := inBackground(func() error {
			_, err := c.SwitchSnapshot(t.Context(), "web", "old", api.SwitchRequest{})
			return err
		})
		<-reached
		_, err := c.StopOperationNow(t.Context(), "web")
		want := "new"
		if step == "replaced" {
			want = "old"
			agenttest.WantError(t, err, api.CodeConflict, "has passed its commit")
			agenttest.Must(t, <-switched)
		} else {
			agenttest.Must(t, err)
			agenttest.WantError(t, <-switched, api.CodeFailed, "a user stopped it")
		}
		agenttest.WaitUntil(t, "it runs", func() bool { return c.Engine.Runs(c.id) })
		if got, _ := os.ReadFile(c.volume); string(got) != want {
			t.Errorf("after a stop at %s, the volume has %q", step, got)
		}
	}
}

func TestForceEndsWorkInProgress(t *testing.T) {
	t.Parallel()
	h, c := agenttest.OneHost(t)
	snapshot := func() error {
		_, err := h.Snapshot(t.Context(), "web", api.SnapshotRequest{Name: "one"})
		return err
	}
	suspend := func() error {
		_, err := h.Action(t.Context(), "web", "suspend", api.ActionRequest{})
		return err
	}
	force := func(action string) func() {
		return func() { h.Act("web", action, api.ActionRequest{Force: true}) }
	}
	for _, tc := range []struct {
		step string
		work func() error
		end  func()
		runs bool
	}{
		{"suspend", suspend, func() { _, err := h.StopOperationNow(t.Context(), "web"); agenttest.Must(t, err) }, true},
		{"suspend", suspend, force("stop"), false},
		{"freeze", snapshot, force("stop"), false},
		{"freeze", snapshot, force("destroy"), false},
	} {
		h.Act("web", "start", api.ActionRequest{})
		reached := hangAt(h, tc.step)
		result := inBackground(tc.work)
		<-reached
		tc.end()
		if err := <-result; err == nil || h.Engine.Runs(c.ID) != tc.runs {
			t.Errorf("after the end of a %s, it runs: %v; error: %v", tc.step, h.Engine.Runs(c.ID), err)
		}
	}
}

// An operator can end a migration in three ways. The users of the container's project cannot.
func TestWhoEndsMigrations(t *testing.T) {
	t.Parallel()
	release := make(chan struct{})
	defer close(release)
	l := &agenttest.Cluster{
		T: t, SourceBlockers: func(int) []api.Blocker { return nil },
		OnMigration: func(*cluster.Operation) string { <-release; return "the test has ended" },
	}
	l.Grow(2)
	h, ctx := l.Hosts[0], t.Context()
	admin := h.As(h.NewUser("boss", cluster.RoleAdmin, ""))
	admin.Want(http.StatusOK, api.RouteProjectCreate, `{"name": "acme"}`)
	customer := h.As(h.NewUser("ann", cluster.RoleAdmin, "acme"))
	h.RunOn("host1", "acme/web", 32<<20)
	migrating := func() (id string) {
		agenttest.WaitUntil(t, "a migration begins", func() bool {
			id = l.Leader().Node().Store.State().Find("acme/web").Operation
			return id != ""
		})
		return id
	}
	wantAborted := func(id, reason string) {
		t.Helper()
		if op := h.Finished(id); op.Status != cluster.OpAborted || !strings.Contains(op.Error, reason) {
			t.Errorf("the migration is %s: %s", op.Status, op.Error)
		}
	}

	plan, err := h.Drain(ctx, "host1", api.PlanRequest{})
	agenttest.Must(t, err)
	step := migrating()
	customer.Want(http.StatusConflict, api.RouteAction.With("web", "stop"), `{"force": true}`)
	customer.Want(http.StatusForbidden, api.RouteOperationStop.With(step), "")
	_, err = h.StopOperationNow(ctx, plan.ID)
	agenttest.Must(t, err)
	wantAborted(step, "a user stopped it")

	op, err := h.Migrate(ctx, "acme/web", api.MigrateRequest{})
	agenttest.Must(t, err)
	h.Act("acme/web", "stop", api.ActionRequest{Force: true})
	wantAborted(op.ID, "a forced stop")

	h.Act("acme/web", "start", api.ActionRequest{})
	op, err = h.Migrate(ctx, "acme/web", api.MigrateRequest{})
	agenttest.Must(t, err)
	admin.Want(http.StatusOK, api.RouteProjectSuspend.With("acme"), `{"reason": "abuse"}`)
	wantAborted(op.ID, "its project was suspended")
}

// A drain waits for a customer's snapshot, and the customer cannot begin the next one.
func TestTasksGiveWayToDrain(t *testing.T) {
	t.Parallel()
	_, hosts := agenttest.NewCluster(t, 2)
	h, ctx := hosts[0], t.Context()
	h.As(h.NewUser("boss", cluster.RoleAdmin, "")).Want(http.StatusOK, api.RouteProjectCreate, `{"name": "acme"}`)
	customer := h.As(h.NewUser("ann", cluster.RoleAdmin, "acme"))
	h.RunOn("host1", "acme/web", 32<<20)
	reached := hangAt(h, "freeze")
	result := inBackground(func() error {
		_, err := h.Snapshot(ctx, "acme/web", api.SnapshotRequest{Name: "one"})
		return err
	})
	<-reached
	plan, err := h.Drain(ctx, "host1", api.PlanRequest{})
	agenttest.Must(t, err)
	agenttest.WaitUntil(t, "the next snapshot is refused for the drain", func() bool {
		_, said := customer.Call(api.RouteSnapshotCreate.With("web"), `{"name": "two"}`)
		return strings.Contains(said, "about to be migrated")
	})
	_, err = h.StopOperationNow(ctx, "acme/web")
	agenttest.Must(t, err)
	<-result
	if op := h.Finished(plan.ID); op.Status != cluster.OpDone {
		t.Errorf("the drain is %s: %s", op.Status, op.Error)
	}
}

func TestStuckKillIsReported(t *testing.T) {
	t.Parallel()
	h, _ := agenttest.OneHost(t)
	stuck := fmt.Errorf("the kill %w: process 7 is in uninterruptible sleep", stall.ErrNoProgress)
	h.Engine.With(func(e *agenttest.Engine) {
		e.Fault = func(_ context.Context, at string) error { return map[string]error{"stop": stuck}[at] }
	})
	stopped := inBackground(func() error {
		_, err := h.Action(t.Context(), "web", "stop", api.ActionRequest{})
		return err
	})
	h.WantEvent(cluster.TypeTaskFailed, "process 7")
	agenttest.WaitUntil(t, "the detail names the process", func() bool {
		c, err := h.Container(t.Context(), "web")
		return err == nil && strings.Contains(c.Detail, "process 7")
	})
	h.Engine.With(func(e *agenttest.Engine) { e.Fault = nil })
	agenttest.Must(t, <-stopped)
}
