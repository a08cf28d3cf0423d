package plans_test

import (
	"errors"
	"fmt"
	"strings"
	"testing"

	"github.com/vzcluster/vzcluster/agent/agenttest"
	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/cluster/state"
)

// A container that is migrating to a leaving host arrives and is then migrated away again.
func TestHostLeavesAfterItsMigrations(t *testing.T) {
	t.Parallel()
	l, held, release := heldMigrations(t, 1)
	stay, leaving, ctx := l.Hosts[0], l.Hosts[1], t.Context()
	migration, err := stay.Migrate(ctx, "web0", api.MigrateRequest{To: "host2"})
	agenttest.Must(t, err)
	<-held
	_, err = stay.Leave(ctx, "host2", api.PlanRequest{})
	agenttest.Must(t, err)
	m := l.Leader().Node()
	state := state.SetHostState{Name: "host2", State: cluster.HostLeaving, Settled: true}
	if _, _, err := m.Store.State().Apply(state); !errors.Is(err, cluster.ErrConflict) {
		t.Errorf("the target of a migration may leave: %v", err)
	}
	close(release)
	if op := stay.Finished(migration.ID); op.Status != cluster.OpDone {
		t.Errorf("the migration is %s: %s", op.Status, op.Error)
	}
	leaving.WaitUntilLeft()
	l.WaitUntilRemoved("host2")
	c, err := stay.Container(ctx, "web0")
	agenttest.Must(t, err)
	if c.Host != "host1" || c.State != cluster.Running {
		t.Errorf("web0 is %s on %s", c.State, c.Host)
	}
}

// A host is not reported as empty while a container is migrating to it.
func TestMaintenanceAwaitsMigrations(t *testing.T) {
	t.Parallel()
	l, held, release := heldMigrations(t, 1)
	h, ctx := l.Hosts[0], t.Context()
	migration, err := h.Migrate(ctx, "web0", api.MigrateRequest{To: "host2"})
	agenttest.Must(t, err)
	<-held
	op, err := h.Maintain(ctx, api.PlanRequest{Hosts: []string{"host2"}})
	agenttest.Must(t, err)
	agenttest.Eventually(t, "host2 is cordoned", func() error {
		if s := l.Leader().Node().Store.State().Host("host2").State; s != cluster.HostCordoned {
			return fmt.Errorf("it is %s", s)
		}
		return nil
	})
	close(release)
	h.Finished(migration.ID)
	agenttest.Eventually(t, "the maintenance waits for the operator", func() error {
		now, err := h.Operation(ctx, op.ID, 0)
		if err == nil && now.Status != cluster.OpPaused {
			err = fmt.Errorf("it is %s: %s", now.Status, now.Error)
		}
		return err
	})
	c, err := h.Container(ctx, "web0")
	agenttest.Must(t, err)
	if c.Host != "host1" || c.State != cluster.Running {
		t.Errorf("web0 is %s on %s, which is maintained", c.State, c.Host)
	}
}

func TestLeavingHostHandsOverItsTemplates(t *testing.T) {
	t.Parallel()
	_, hosts := agenttest.NewCluster(t, 2)
	only, err := hosts[1].PutTemplate(t.Context(), "only", nil, strings.NewReader("on one host"))
	agenttest.Must(t, err)
	op, err := hosts[0].Leave(t.Context(), "host2", api.PlanRequest{})
	agenttest.Must(t, err)
	hosts[1].WaitUntilLeft()
	if op = hosts[0].Finished(op.ID); op.Status != cluster.OpDone || !hosts[0].TemplateStore.Has(only.Digest) {
		t.Errorf("the template is lost, or the host has not left: %+v", op)
	}
}

func TestHostThatIsDownDoesNotLeaveWithTheLastCopyOfATemplate(t *testing.T) {
	t.Parallel()
	_, hosts := agenttest.NewCluster(t, 2)
	_, err := hosts[1].PutTemplate(t.Context(), "only", nil, strings.NewReader("on one host"))
	agenttest.Must(t, err)
	hosts[1].Stop()
	agenttest.WaitUntil(t, "host2 is down", func() bool { return !hosts[0].Node().Peers.Alive("host2") })
	_, err = hosts[0].Leave(t.Context(), "host2", api.PlanRequest{})
	if err == nil || !strings.Contains(err.Error(), "the only copy of template only") {
		t.Errorf("want a refusal that names the template, got %v", err)
	}
}
