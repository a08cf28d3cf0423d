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

// finished waits for an operation to finish and returns it.
func (h *testHost) finished(id string) api.Operation {
	h.t.Helper()
	var op api.Operation
	eventually(h.t, "operation "+id+" ends", func() (err error) {
		op, err = h.Operation(h.t.Context(), id, 5*time.Second)
		if err == nil && !op.Final() {
			err = fmt.Errorf("it is %s", op.Status)
		}
		return err
	})
	return op
}

func TestMigrate(t *testing.T) {
	t.Parallel()
	l, hosts := newCluster(t, 2)
	c := hosts[0].create("web", 64<<20)
	op, err := hosts[1].Migrate(t.Context(), "web", api.MigrateRequest{})
	must(t, err)
	op = hosts[1].finished(op.ID)
	if op.Status != cluster.OpDone || op.To == c.Host || op.Result == nil {
		t.Fatalf("the migration is %+v", op)
	}
	now, err := hosts[0].Container(t.Context(), "web")
	must(t, err)
	if now.Host != op.To || now.Generation != c.Generation+1 || now.LastMove == nil {
		t.Errorf("after the migration: %+v", now)
	}
	if !l.engines[op.To].runs(c.ID) || l.engines[op.From].runs(c.ID) {
		t.Error("it does not run on the target alone")
	}
	// The new owner has adopted it, and did not start it again.
	_, err = hosts[0].Action(t.Context(), "web", "restart", api.ActionRequest{})
	must(t, err)
	if got := l.engines[op.To].startCount(); got != 2 {
		t.Errorf("the target has started it %d times, want the migration and the restart", got)
	}

	v, err := hosts[0].Preflight(t.Context(), "web", api.MigrateRequest{})
	must(t, err)
	if !v.OK || v.To != c.Host {
		t.Errorf("the check says %+v", v)
	}
	_, err = hosts[0].Migrate(t.Context(), "web", api.MigrateRequest{To: op.To})
	wantCode(t, err, api.CodeConflict)
	_, err = hosts[0].Migrate(t.Context(), "web", api.MigrateRequest{To: "none"})
	wantCode(t, err, api.CodeNotFound)
}

func TestDrain(t *testing.T) {
	t.Parallel()
	_, hosts := newCluster(t, 3)
	for i := range 6 {
		hosts[0].create(fmt.Sprintf("web%d", i), 64<<20)
	}
	ctx := t.Context()
	plan, err := hosts[1].Drain(ctx, "host2", api.PlanRequest{DryRun: true})
	must(t, err)
	if len(plan.Steps) != 2 || plan.ID != "" {
		t.Errorf("the plan has %d steps and id %q, want two migrations and no record", len(plan.Steps), plan.ID)
	}
	op, err := hosts[1].Drain(ctx, "host2", api.PlanRequest{})
	must(t, err)
	op = hosts[2].finished(op.ID)
	if op.Status != cluster.OpDone {
		t.Fatalf("the drain is %s: %s", op.Status, op.Error)
	}
	all, err := hosts[0].Hosts(ctx)
	must(t, err)
	for _, h := range all {
		if h.Name == "host2" && (h.Containers != 0 || h.State != cluster.HostCordoned) {
			t.Errorf("after the drain: %d containers, %s", h.Containers, h.State)
		}
	}
	_, err = hosts[0].SetHostState(ctx, "host2", cluster.HostActive)
	must(t, err)
	_, err = hosts[0].Drain(ctx, "none", api.PlanRequest{})
	wantCode(t, err, api.CodeNotFound)

	op, err = hosts[0].Consolidate(ctx, api.PlanRequest{})
	must(t, err)
	if op = hosts[0].finished(op.ID); op.Status != cluster.OpDone {
		t.Fatalf("the consolidation is %s: %s", op.Status, op.Error)
	}
	all, err = hosts[0].Hosts(ctx)
	must(t, err)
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
	l := &testCluster{t: t, engines: map[string]*fakeEngine{}}
	l.fail = func(*cluster.Operation) string { return "the target has no CRIU" }
	l.grow(2)
	l.hosts[0].create("web", 64<<20)
	c, err := l.hosts[0].Container(t.Context(), "web")
	must(t, err)
	op, err := l.hosts[0].Drain(t.Context(), c.Host, api.PlanRequest{})
	must(t, err)
	op = l.hosts[0].finished(op.ID)
	if op.Status != cluster.OpFailed || !strings.Contains(op.Error, "no CRIU") || op.Steps[0].Status != cluster.StepFailed {
		t.Errorf("the drain is %s: %q, its step %s", op.Status, op.Error, op.Steps[0].Status)
	}
	if !l.engines[c.Host].runs(c.ID) {
		t.Error("the container does not run where it was")
	}
}

func TestNewLeaderResumesThePlan(t *testing.T) {
	t.Parallel()
	l := &testCluster{t: t, engines: map[string]*fakeEngine{}}
	var hold atomic.Bool
	hold.Store(true)
	held := make(chan struct{}, 10)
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
	leader := l.leader()
	f := l.followers()
	for i := range 2 {
		_, err := f[0].Create(t.Context(), api.CreateRequest{
			Name: fmt.Sprintf("web%d", i), Template: "tiny", Host: f[0].cfg.Name, Limits: cluster.Limits{RAM: 64 << 20}, Start: true,
		})
		must(t, err)
	}
	_, err := f[0].SetHostState(t.Context(), leader.cfg.Name, cluster.HostCordoned) // so that nothing goes there
	must(t, err)
	op, err := f[0].Drain(t.Context(), f[0].cfg.Name, api.PlanRequest{})
	must(t, err)
	<-held // the first migration is in progress
	leader.stop()
	hold.Store(false)
	op = f[1].finished(op.ID)
	if op.Status != cluster.OpDone {
		t.Errorf("under the new leader the drain is %s: %s", op.Status, op.Error)
	}
}

// heldMigrations creates two hosts with running containers on the first. Each migration signals on held and then blocks
// until release is closed.
func heldMigrations(t *testing.T, containers int) (l *testCluster, held, release chan struct{}) {
	t.Helper()
	l = &testCluster{t: t, engines: map[string]*fakeEngine{}}
	held, release = make(chan struct{}, 10), make(chan struct{})
	l.fail = func(*cluster.Operation) string {
		held <- struct{}{}
		<-release
		return ""
	}
	l.grow(2)
	for i := range containers {
		_, err := l.hosts[0].Create(t.Context(), api.CreateRequest{
			Name: fmt.Sprintf("web%d", i), Template: "tiny", Host: "host1", Limits: cluster.Limits{RAM: 64 << 20}, Start: true,
		})
		must(t, err)
	}
	return l, held, release
}

// A plan with a concurrency of two runs two migrations at once. An out-of-range concurrency is rejected.
func TestPlanMigratesInParallel(t *testing.T) {
	t.Parallel()
	l, held, release := heldMigrations(t, 3)
	h, ctx := l.hosts[0], t.Context()
	_, err := h.Drain(ctx, "host1", api.PlanRequest{Parallel: api.MaxParallel + 1})
	wantCode(t, err, api.CodeUsage)
	op, err := h.Drain(ctx, "host1", api.PlanRequest{Parallel: 2})
	must(t, err)
	for range 2 { // neither has finished
		select {
		case <-held:
		case <-time.After(waitTimeout):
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
	eventually(t, "the plan ends", func() error {
		now, err := h.Operation(ctx, op.ID, 0)
		if err == nil && now.Status != cluster.OpDone {
			err = fmt.Errorf("it is %s: %s", now.Status, now.Error)
		}
		return err
	})
}

func operations(t *testing.T, h *testHost) []api.Operation {
	t.Helper()
	all, err := h.Operations(t.Context())
	must(t, err)
	return all
}

// Stopping a plan lets the current migration finish and never starts the next.
func TestPlanIsStoppedHalfWay(t *testing.T) {
	t.Parallel()
	l, held, release := heldMigrations(t, 2)
	h, ctx := l.hosts[0], t.Context()
	op, err := h.Drain(ctx, "host1", api.PlanRequest{Parallel: 1})
	must(t, err)
	<-held // the first migration is in progress
	_, err = h.Consolidate(ctx, api.PlanRequest{})
	if wantCode(t, err, api.CodeConflict); err != nil && !strings.Contains(err.Error(), op.ID) {
		t.Errorf("empty plan during a drain: %v", err)
	}
	op, err = l.hosts[1].StopOperation(ctx, op.ID)
	must(t, err)
	if op.Status != cluster.OpAborted || !strings.Contains(op.Error, "of 2 migrations were not started") {
		t.Errorf("stopped, the drain is %s: %s", op.Status, op.Error)
	}
	close(release)
	migrated := func() (n int) {
		for i := range 2 {
			c, err := h.Container(ctx, fmt.Sprintf("web%d", i))
			must(t, err)
			if c.Host == "host2" && c.Operation == "" {
				n++
			}
		}
		return n
	}
	eventually(t, "the current migration finishes", func() error {
		if migrated() != 1 {
			return fmt.Errorf("%d containers migrated", migrated())
		}
		return nil
	})
	migrations, err := h.Operations(ctx)
	must(t, err)
	if len(migrations) != 2 { // the drain and one migration
		t.Errorf("%d operations were begun", len(migrations))
	}
	for _, plan := range migrations {
		if plan.IsPlan() && (plan.Steps[0].Status != cluster.StepDone || plan.Steps[1].Status != cluster.StepWithdrawn) {
			t.Errorf("the steps of the stopped plan: %+v", plan.Steps)
		}
	}
	_, err = h.StopOperation(ctx, "none")
	wantCode(t, err, api.CodeNotFound)
	for _, m := range migrations {
		if m.Kind == cluster.OpMigrate {
			_, err = h.StopOperation(ctx, m.ID)
			wantCode(t, err, api.CodeConflict)
		}
	}
}

// A saved plan is executed unchanged, and is rejected once it is stale.
func TestSavedPlanIsReplayed(t *testing.T) {
	t.Parallel()
	_, hosts := newCluster(t, 2)
	h, ctx := hosts[0], t.Context()
	h.create("web", 64<<20)
	plan, err := h.Consolidate(ctx, api.PlanRequest{DryRun: true})
	must(t, err)
	if len(plan.Steps) != 0 {
		t.Fatalf("with one container on one host the plan has %d steps", len(plan.Steps))
	}
	c, err := h.Container(ctx, "web")
	must(t, err)
	to := map[string]string{"host1": "host2", "host2": "host1"}[c.Host]
	saved := []cluster.Move{{Container: c.ID, Name: "web", From: c.Host, To: to, Operation: "old", Status: "done"}}
	op, err := h.Consolidate(ctx, api.PlanRequest{Steps: saved})
	must(t, err)
	if op = h.finished(op.ID); op.Status != cluster.OpDone {
		t.Fatalf("the replay is %s: %s", op.Status, op.Error)
	}
	if now, err := h.Container(ctx, "web"); err != nil || now.Host != to {
		t.Errorf("it is on %s, %v", now.Host, err)
	}
	_, err = h.Consolidate(ctx, api.PlanRequest{Steps: saved})
	wantCode(t, err, api.CodeConflict)
}

func TestForceKeepsAutoAlive(t *testing.T) {
	t.Parallel()
	l := &testCluster{t: t, engines: map[string]*fakeEngine{}, sourceBlockers: func(int) []api.Blocker {
		return []api.Blocker{{What: "was started from outside", Session: true}}
	}}
	l.grow(2)
	h := l.hosts[0]
	h.create("web", 64<<20)
	for force, want := range map[bool]string{false: cluster.ModeNearLive, true: cluster.ModeLive} {
		op, err := h.Migrate(t.Context(), "web", api.MigrateRequest{Mode: api.ModeAuto, Force: force})
		must(t, err)
		if got := h.finished(op.ID).Mode; got != want {
			t.Errorf("force %t: the migration mode was %s", force, got)
		}
	}
}

// In auto mode the leader picks post-copy only if the settings allow it, the target supports it, and a live migration
// would exceed the maximum downtime.
func TestAutoModeRespectsMaxDowntime(t *testing.T) {
	t.Parallel()
	var unable atomic.Bool
	l := &testCluster{t: t, engines: map[string]*fakeEngine{}, targetBlockers: func(_ *cluster.Container, o migrate.SourceInfo) []migrate.Blocker {
		if o.PostCopy && unable.Load() {
			return []migrate.Blocker{{What: "its containers may not use userfaultfd"}}
		}
		return nil
	}}
	l.grow(2)
	hosts := l.hosts
	for _, name := range []string{"web", "new", "newer"} {
		hosts[0].create(name, 64<<20)
	}
	ctx := t.Context()
	migrateWithin := func(name string, within int64) string {
		op, err := hosts[0].Migrate(ctx, name, api.MigrateRequest{Mode: map[string]string{"web": api.ModeAuto}[name], MaxDowntimeMS: within})
		must(t, err)
		return hosts[0].finished(op.ID).Mode
	}
	migrated := func(within int64) string { return migrateWithin("web", within) }
	if got := migrated(500); got != cluster.ModeLive {
		t.Errorf("not allowed: %s", got)
	}
	s, err := hosts[0].Settings(ctx)
	must(t, err)
	s.Automation.PostCopy = true
	_, err = hosts[0].UpdateSettings(ctx, s)
	must(t, err)
	if got := migrated(500); got != cluster.ModeLive { // the last one took 42 ms
		t.Errorf("not needed: %s", got)
	}
	if got := migrated(40); got != cluster.ModePostCopy {
		t.Errorf("needed: %s", got)
	}
	if got := migrateWithin("new", 1200); got != cluster.ModeLive { // the prediction is one second plus 128 ms for the 64 MiB in use
		t.Errorf("not needed by a container that never migrated: %s", got)
	}
	if got := migrateWithin("newer", 1100); got != cluster.ModePostCopy {
		t.Errorf("needed by a container that never migrated: %s", got)
	}
	unable.Store(true)
	if got := migrated(40); got != cluster.ModeLive {
		t.Errorf("not possible: %s", got)
	}
}
