package leader_test

import (
	"errors"
	"sync/atomic"
	"testing"

	"github.com/vzcluster/vzcluster/agent/agenttest"
	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/migrate"
)

func TestMigrate(t *testing.T) {
	t.Parallel()
	l, hosts := agenttest.NewCluster(t, 2)
	c := hosts[0].Run("web", 64<<20)
	op, err := hosts[1].Migrate(t.Context(), "web", api.MigrateRequest{})
	agenttest.Must(t, err)
	op = hosts[1].Finished(op.ID)
	if op.Status != cluster.OpDone || op.To == c.Host || op.Result == nil {
		t.Fatalf("the migration is %+v", op)
	}
	now, err := hosts[0].Container(t.Context(), "web")
	agenttest.Must(t, err)
	if now.Host != op.To || now.Generation != c.Generation+1 || now.LastMove == nil {
		t.Errorf("after the migration: %+v", now)
	}
	if !l.Host(op.To).Engine.Runs(c.ID) || l.Host(op.From).Engine.Runs(c.ID) {
		t.Error("it does not run on the target alone")
	}
	// The new owner has adopted it, and did not start it again.
	_, err = hosts[0].Action(t.Context(), "web", "restart", api.ActionRequest{})
	agenttest.Must(t, err)
	if got := l.Host(op.To).Engine.StartCount(); got != 2 {
		t.Errorf("the target has started it %d times, want the migration and the restart", got)
	}

	v, err := hosts[0].Preflight(t.Context(), "web", api.MigrateRequest{})
	agenttest.Must(t, err)
	if !v.OK || v.To != c.Host {
		t.Errorf("the check says %+v", v)
	}
	_, err = hosts[0].Migrate(t.Context(), "web", api.MigrateRequest{To: op.To})
	agenttest.WantError(t, err, api.CodeConflict)
	_, err = hosts[0].Migrate(t.Context(), "web", api.MigrateRequest{To: "none"})
	agenttest.WantError(t, err, api.CodeNotFound)
}

func TestForceKeepsAutoAlive(t *testing.T) {
	t.Parallel()
	l := &agenttest.Cluster{T: t, SourceBlockers: func(int) []api.Blocker {
		return []api.Blocker{{What: "was started from outside", Session: true}}
	}}
	l.Grow(2)
	h := l.Hosts[0]
	h.Run("web", 64<<20)
	for force, want := range map[bool]string{false: cluster.ModeNearLive, true: cluster.ModeLive} {
		op, err := h.Migrate(t.Context(), "web", api.MigrateRequest{Mode: api.ModeAuto, Force: force})
		agenttest.Must(t, err)
		if got := h.Finished(op.ID).Mode; got != want {
			t.Errorf("force %t: the migration mode was %s", force, got)
		}
	}
}

// In auto mode the leader picks post-copy only if the settings allow it, the target supports it, and a live migration
// would exceed the maximum downtime.
func TestAutoModeRespectsMaxDowntime(t *testing.T) {
	t.Parallel()
	var unable atomic.Bool
	l := &agenttest.Cluster{T: t, TargetBlockers: func(_ *cluster.Container, o migrate.SourceInfo) []migrate.Blocker {
		if o.PostCopy && unable.Load() {
			return []migrate.Blocker{{What: "its containers may not use userfaultfd"}}
		}
		return nil
	}}
	l.Grow(2)
	hosts := l.Hosts
	for _, name := range []string{"web", "new", "newer"} {
		hosts[0].Run(name, 64<<20)
	}
	ctx := t.Context()
	migrateWithin := func(name string, within int64) string {
		op, err := hosts[0].Migrate(ctx, name,
			api.MigrateRequest{Mode: map[string]string{"web": api.ModeAuto}[name], MaxDowntimeMS: within})
		agenttest.Must(t, err)
		return hosts[0].Finished(op.ID).Mode
	}
	migrated := func(within int64) string { return migrateWithin("web", within) }
	if got := migrated(500); got != cluster.ModeLive {
		t.Errorf("not allowed: %s", got)
	}
	s, err := hosts[0].Settings(ctx)
	agenttest.Must(t, err)
	s.Automation.PostCopy = true
	_, err = hosts[0].UpdateSettings(ctx, s)
	agenttest.Must(t, err)
	if got := migrated(500); got != cluster.ModeLive { // the last one took 42 ms
		t.Errorf("not needed: %s", got)
	}
	if got := migrated(40); got != cluster.ModePostCopy {
		t.Errorf("needed: %s", got)
	}
	// The prediction is one second plus 128 ms for the 64 MiB in use.
	if got := migrateWithin("new", 1200); got != cluster.ModeLive {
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

// A stopped container migrates offline even if the request names no mode.
func TestStoppedContainerMigratesOffline(t *testing.T) {
	t.Parallel()
	_, hosts := agenttest.NewCluster(t, 2)
	h := hosts[0]
	_, err := h.Create(t.Context(),
		api.CreateRequest{Spec: cluster.Spec{Name: "web", Template: "tiny", Limits: cluster.Limits{RAM: 64 << 20}}})
	agenttest.Must(t, err)
	for _, mode := range []string{"", cluster.ModeLive, cluster.ModeOffline} {
		op, err := h.Migrate(t.Context(), "web", api.MigrateRequest{Mode: mode})
		agenttest.Must(t, err)
		if op.Mode != cluster.ModeOffline {
			t.Errorf("mode %q became %q, want offline", mode, op.Mode)
		}
		agenttest.Eventually(t, "the migration finishes", func() error {
			op, err := h.Operation(t.Context(), op.ID, 0)
			if err == nil && op.Status != cluster.OpDone {
				err = errors.New(string(op.Status))
			}
			return err
		})
	}
}
