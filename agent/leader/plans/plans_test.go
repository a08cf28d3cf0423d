package plans_test

import (
	"context"
	"fmt"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/vzcluster/vzcluster/agent/agenttest"
	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/agent/worker/migrator"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/cluster/state"
)

func TestDrain(t *testing.T) {
	t.Parallel()
	_, hosts := agenttest.NewCluster(t, 3)
	for i := range 6 {
		hosts[0].Run(fmt.Sprintf("web%d", i), 64<<20)
	}
	ctx := t.Context()
	plan, err := hosts[1].Drain(ctx, "host2", api.PlanRequest{DryRun: true})
	agenttest.Must(t, err)
	if len(plan.Steps) != 2 || plan.ID != "" {
		t.Errorf("the plan has %d steps and id %q, want two migrations and no record", len(plan.Steps), plan.ID)
	}
	op, err := hosts[1].Drain(ctx, "host2", api.PlanRequest{})
	agenttest.Must(t, err)
	op = hosts[2].Finished(op.ID)
	if op.Status != cluster.OpDone {
		t.Fatalf("the drain is %s: %s", op.Status, op.Error)
	}
	all, err := hosts[0].Hosts(ctx)
	agenttest.Must(t, err)
	for _, h := range all {
		if h.Name == "host2" && (h.Containers != 0 || h.State != cluster.HostCordoned) {
			t.Errorf("after the drain: %d containers, %s", h.Containers, h.State)
		}
	}
	_, err = hosts[0].SetHostState(ctx, "host2", cluster.HostActive)
	agenttest.Must(t, err)
	_, err = hosts[0].Drain(ctx, "none", api.PlanRequest{})
	agenttest.WantError(t, err, api.CodeNotFound)

	op, err = hosts[0].Consolidate(ctx, api.PlanRequest{})
	agenttest.Must(t, err)
	if op = hosts[0].Finished(op.ID); op.Status != cluster.OpDone {
		t.Fatalf("the consolidation is %s: %s", op.Status, op.Error)
	}
	all, err = hosts[0].Hosts(ctx)
	agenttest.Must(t, err)
	empty := 0
	for _, h := range all {
		if h.Containers == 0 {
			empty++
		}
	}
	if empty != 2 {
		t.Errorf("%d hosts are empty after the consolidation, want two", empty)
	}
}

func TestFailedMigrationStopsThePlan(t *testing.T) {
	t.Parallel()
	l := &agenttest.Cluster{T: t}
	l.OnMigration = func(*cluster.Operation) string { return "the target has no CRIU" }
	l.Grow(2)
	l.Hosts[0].Run("web", 64<<20)
	c, err := l.Hosts[0].Container(t.Context(), "web")
	agenttest.Must(t, err)
	op, err := l.Hosts[0].Drain(t.Context(), c.Host, api.PlanRequest{})
	agenttest.Must(t, err)
	op = l.Hosts[0].Finished(op.ID)
	if op.Status != cluster.OpFailed || !strings.Contains(op.Error, "no CRIU") ||
		op.Steps[0].Status != cluster.StepFailed {
		t.Errorf("the drain is %s: %q, its step %s", op.Status, op.Error, op.Steps[0].Status)
	}
	if !l.Host(c.Host).Engine.Runs(c.ID) {
		t.Error("the container does not run where it was")
	}
}

func TestFailedStartStopsThePlan(t *testing.T) {
	t.Parallel()
	_, hosts := agenttest.NewCluster(t, 2)
	hosts[0].RunWithData("web")
	hosts[1].Engine.With(func(e *agenttest.Engine) { e.StartErr = agenttest.ErrNoInit })
	op, err := hosts[0].Drain(t.Context(), hosts[0].Config.Name, api.PlanRequest{})
	agenttest.Must(t, err)
	if op = hosts[0].Finished(op.ID); op.Status != cluster.OpFailed || !strings.Contains(op.Error, "no init") {
		t.Errorf("the drain is %s: %q", op.Status, op.Error)
	}
}

// holdableMigrations creates three voters. While hold is true, a migration signals on held and waits.
func holdableMigrations(t *testing.T) (l *agenttest.Cluster, hold *atomic.Bool, held chan struct{}) {
	l = &agenttest.Cluster{T: t}
	hold = new(atomic.Bool)
	held = make(chan struct{}, 100)
	l.OnMigration = func(*cluster.Operation) string {
		for hold.Load() {
			select {
			case held <- struct{}{}:
			default:
			}
			time.Sleep(10 * time.Millisecond)
		}
		return ""
	}
	l.Grow(3)
	l.Hosts[0].WaitForThreeVoters()
	return l, hold, held
}

func TestNewLeaderResumesThePlan(t *testing.T) {
	t.Parallel()
	l, hold, held := holdableMigrations(t)
	defer hold.Store(false)
	hold.Store(true)
	leader := l.Leader()
	f := l.Followers()
	for i := range 2 {
		_, err := f[0].Create(t.Context(), api.CreateRequest{
			Spec: cluster.Spec{Name: fmt.Sprintf("web%d", i), Template: "tiny", Limits: cluster.Limits{RAM: 64 << 20}},
			Host: f[0].Config.Name, Start: true,
		})
		agenttest.Must(t, err)
	}
	_, err := f[0].SetHostState(t.Context(), leader.Config.Name, cluster.HostCordoned) // so that nothing goes there
	agenttest.Must(t, err)
	op, err := f[0].Drain(t.Context(), f[0].Config.Name, api.PlanRequest{})
	agenttest.Must(t, err)
	<-held // the first migration is in progress
	leader.Stop()
	hold.Store(false)
	op = f[1].Finished(op.ID)
	if op.Status != cluster.OpDone {
		t.Errorf("under the new leader the drain is %s: %s", op.Status, op.Error)
	}
}

// heldMigrations creates two hosts with running containers on the first. Each migration signals on held and then blocks
// until release is closed.
func heldMigrations(t *testing.T, containers int) (l *agenttest.Cluster, held, release chan struct{}) {
	t.Helper()
	l = &agenttest.Cluster{T: t}
	held, release = make(chan struct{}, 10), make(chan struct{})
	l.OnMigration = func(*cluster.Operation) string {
		held <- struct{}{}
		<-release
		return ""
	}
	l.Grow(2)
	for i := range containers {
		_, err := l.Hosts[0].Create(t.Context(), api.CreateRequest{
			Spec: cluster.Spec{Name: fmt.Sprintf("web%d", i), Template: "tiny", Limits: cluster.Limits{RAM: 64 << 20}},
			Host: "host1", Start: true,
		})
		agenttest.Must(t, err)
	}
	return l, held, release
}

// A plan with a concurrency of two runs two migrations at once. An out-of-range concurrency is rejected.
func TestPlanMigratesInParallel(t *testing.T) {
	t.Parallel()
	l, held, release := heldMigrations(t, 3)
	h, ctx := l.Hosts[0], t.Context()
	_, err := h.Drain(ctx, "host1", api.PlanRequest{Parallel: api.MaxParallel + 1})
	agenttest.WantError(t, err, api.CodeUsage)
	op, err := h.Drain(ctx, "host1", api.PlanRequest{Parallel: 2})
	agenttest.Must(t, err)
	for range 2 { // neither has finished
		select {
		case <-held:
		case <-time.After(agenttest.WaitTimeout):
			close(release)
			t.Fatal("the second migration waits for the first")
		}
	}
	running := 0
	for _, o := range operations(t, h) {
		if o.Kind == cluster.OpMigrate && !o.Final() {
			running++
		}
	}
	if running != 2 {
		t.Errorf("%d migrations are in progress", running)
	}
	close(release)
	agenttest.Eventually(t, "the plan ends", func() error {
		now, err := h.Operation(ctx, op.ID, 0)
		if err == nil && now.Status != cluster.OpDone {
			err = fmt.Errorf("it is %s: %s", now.Status, now.Error)
		}
		return err
	})
}

func operations(t *testing.T, h *agenttest.Host) []api.Operation {
	t.Helper()
	all, err := h.Operations(t.Context())
	agenttest.Must(t, err)
	return all
}

// Stopping a plan lets the current migration finish and never starts the next.
func TestPlanIsStoppedHalfWay(t *testing.T) {
	t.Parallel()
	l, held, release := heldMigrations(t, 2)
	h, ctx := l.Hosts[0], t.Context()
	op, err := h.Drain(ctx, "host1", api.PlanRequest{Parallel: 1})
	agenttest.Must(t, err)
	<-held // the first migration is in progress
	_, err = h.Consolidate(ctx, api.PlanRequest{})
	if agenttest.WantError(t, err, api.CodeConflict); err != nil && !strings.Contains(err.Error(), op.ID) {
		t.Errorf("empty plan during a drain: %v", err)
	}
	op, err = l.Hosts[1].StopOperation(ctx, op.ID)
	agenttest.Must(t, err)
	if op.Status != cluster.OpAborted || !strings.Contains(op.Error, "of 2 migrations were not started") {
		t.Errorf("stopped, the drain is %s: %s", op.Status, op.Error)
	}
	close(release)
	migrated := func() (n int) {
		for i := range 2 {
			c, err := h.Container(ctx, fmt.Sprintf("web%d", i))
			agenttest.Must(t, err)
			if c.Host == "host2" && c.Operation == "" {
				n++
			}
		}
		return n
	}
	agenttest.Eventually(t, "the current migration finishes", func() error {
		if migrated() != 1 {
			return fmt.Errorf("%d containers migrated", migrated())
		}
		return nil
	})
	migrations, err := h.Operations(ctx)
	agenttest.Must(t, err)
	if len(migrations) != 2 { // the drain and one migration
		t.Errorf("%d operations were begun", len(migrations))
	}
	for _, plan := range migrations {
		if plan.IsPlan() && (plan.Steps[0].Status != cluster.StepDone ||
			plan.Steps[1].Status != cluster.StepWithdrawn) {
			t.Errorf("the steps of the stopped plan: %+v", plan.Steps)
		}
	}
	_, err = h.StopOperation(ctx, "none")
	agenttest.WantError(t, err, api.CodeNotFound)
	for _, m := range migrations {
		if m.Kind == cluster.OpMigrate {
			_, err = h.StopOperation(ctx, m.ID)
			agenttest.WantError(t, err, api.CodeConflict)
		}
	}
}

// A saved plan is executed unchanged, and is rejected once it is stale.
func TestSavedPlanIsReplayed(t *testing.T) {
	t.Parallel()
	_, hosts := agenttest.NewCluster(t, 2)
	h, ctx := hosts[0], t.Context()
	h.Run("web", 64<<20)
	plan, err := h.Consolidate(ctx, api.PlanRequest{DryRun: true})
	agenttest.Must(t, err)
	if len(plan.Steps) != 0 {
		t.Fatalf("with one container on one host the plan has %d steps", len(plan.Steps))
	}
	c, err := h.Container(ctx, "web")
	agenttest.Must(t, err)
	to := map[string]string{"host1": "host2", "host2": "host1"}[c.Host]
	saved := []cluster.Move{{Container: c.ID, Name: "web", From: c.Host, To: to, Operation: "old", Status: "done"}}
	op, err := h.Consolidate(ctx, api.PlanRequest{Steps: saved})
	agenttest.Must(t, err)
	if op = h.Finished(op.ID); op.Status != cluster.OpDone {
		t.Fatalf("the replay is %s: %s", op.Status, op.Error)
	}
	if now, err := h.Container(ctx, "web"); err != nil || now.Host != to {
		t.Errorf("it is on %s, %v", now.Host, err)
	}
	_, err = h.Consolidate(ctx, api.PlanRequest{Steps: saved})
	agenttest.WantError(t, err, api.CodeConflict)
}

// Live migration blockers are replicated before any migration is requested, and plans take them into account. A blocked
// container is stopped and migrated only on request.
func TestPlansUsePreflightResults(t *testing.T) {
	t.Parallel()
	l := &agenttest.Cluster{T: t}
	var blocked atomic.Bool
	var looks atomic.Int64
	blocked.Store(true)
	l.SourceBlockers = func(int) []api.Blocker {
		if n := looks.Add(1); blocked.Load() { // each check sees a different process with that name
			return []api.Blocker{
				{Process: fmt.Sprintf("%d dockerd", n), What: "it has a BPF program open", Remedy: "stop it"},
			}
		}
		return []api.Blocker{}
	}
	l.Grow(2)
	h := l.Hosts[0]
	h.Run("web", 64<<20)
	migratable := func(want bool) func() error {
		return func() error {
			for _, h := range l.Hosts {
				c := h.Node().Store.State().Find("web")
				if c == nil || c.Preflight == nil || (c.Immovable() == "") != want {
					return fmt.Errorf("%s has %+v", h.Config.Name, c)
				}
			}
			return nil
		}
	}
	agenttest.Eventually(t, "the preflight result on every host", migratable(false))
	c := h.Node().Store.State().Find("web")
	verdict, seen := c.Preflight, looks.Load()
	agenttest.Eventually(t, "more checks", func() error {
		if looks.Load() < seen+3 {
			return fmt.Errorf("%d looks", looks.Load())
		}
		return nil
	})
	if now := h.Node().Store.State().Find("web"); now.Preflight != verdict {
		t.Errorf("the same verdict was reported again: %+v", now.Preflight)
	}
	if _, err := h.Drain(t.Context(), c.Host, api.PlanRequest{}); err == nil ||
		!strings.Contains(err.Error(), "web: it cannot be migrated live") {
		t.Errorf("the drain was refused with %v", err)
	}
	plan, err := h.Drain(t.Context(), c.Host, api.PlanRequest{DryRun: true, Offline: true})
	agenttest.Must(t, err)
	if len(plan.Steps) != 1 || plan.Steps[0].Mode != cluster.ModeNearLive ||
		!strings.Contains(plan.Steps[0].Why, "dockerd") {
		t.Errorf("with offline migrations the plan is %+v", plan.Steps)
	}
	op, err := h.Drain(t.Context(), c.Host, api.PlanRequest{Offline: true})
	agenttest.Must(t, err)
	op = h.Finished(op.ID)
	if m, err := h.Operation(t.Context(), op.Steps[0].Operation, 0); err != nil || m.Mode != cluster.ModeNearLive ||
		op.Status != cluster.OpDone {
		t.Errorf("its migration was %+v (%v), the drain %s: %s", m, err, op.Status, op.Error)
	}
	blocked.Store(false)
	agenttest.Eventually(t, "the blocker is cleared", migratable(true))
}

// A drain also migrates trashed containers and their volumes.
func TestTrashIsDrained(t *testing.T) {
	t.Parallel()
	_, hosts := agenttest.NewCluster(t, 2)
	h, ctx := hosts[0], t.Context()
	h.RunOn("host2", "web", 64<<20)
	_, err := h.CreateVolume(ctx, api.VolumeRequest{Name: "data", Host: "host2"})
	agenttest.Must(t, err)
	old, err := h.Create(ctx, api.CreateRequest{
		Spec: cluster.Spec{
			Name: "old", Template: "tiny", Limits: cluster.Limits{RAM: 64 << 20},
			Mounts: []cluster.Mount{{Volume: "data", Path: "/srv"}},
		}, Start: true,
	})
	agenttest.Must(t, err)
	_, err = h.Action(ctx, "old", "destroy", api.ActionRequest{})
	agenttest.Must(t, err)
	op, err := h.Drain(ctx, "host2", api.PlanRequest{})
	agenttest.Must(t, err)
	if op = h.Finished(op.ID); op.Status != cluster.OpDone {
		t.Errorf("the drain is %s: %s", op.Status, op.Error)
	}
	s := h.Node().Store.State()
	if c, v := s.Container(old.ID), s.Volume("data"); c.Host != "host1" || v.Host != "host1" || !c.InTrash() {
		t.Errorf("what was in the trash is on %s, its volume on %s", c.Host, v.Host)
	}
}

// refusingMover refuses every migration, for a reason that the periodic preflight does not find.
type refusingMover struct{}

func (refusingMover) Migrate(ctx context.Context, source *migrator.Host, op *cluster.Operation) {
	_, _ = source.Store.Commit(ctx,
		state.AbortMigration{Operation: op.ID, Reason: "a nested container runs", Refused: true, At: time.Now()})
}

func TestOfflineDrainRestartsAfterRefusals(t *testing.T) {
	t.Parallel()
	l := &agenttest.Cluster{T: t, Mover: refusingMover{}}
	l.Grow(2)
	h := l.Hosts[0]
	h.Run("web", 64<<20)
	for _, offline := range []bool{false, true} {
		op, err := h.Drain(t.Context(), h.Node().Store.State().Find("web").Host, api.PlanRequest{Offline: offline})
		agenttest.Must(t, err)
		steps := h.Finished(op.ID).Steps
		if restarts := steps[len(steps)-1].Mode == cluster.ModeNearLive; restarts != offline {
			t.Errorf("with offline %t, the steps are %+v", offline, steps)
		}
	}
}
