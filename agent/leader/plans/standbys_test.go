package plans_test

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/vzcluster/vzcluster/agent/agenttest"
	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/cluster"
)

// The new standby cannot store its copy at first.
func TestPlansWaitForTheNewStandby(t *testing.T) {
	t.Parallel()
	l := &agenttest.Cluster{T: t, FirstSync: 500 * time.Millisecond}
	l.Grow(3)
	h, ctx := l.Hosts[0], t.Context()
	r := h.Replicate("web", time.Hour)
	r.Write("kept")
	agenttest.Must(t, h.Node().Syncer.SyncNow(ctx, r.ID))
	next, from := r, r.Standby.Config.Name
	if next.Standby = l.Hosts[1]; next.Standby == r.Standby {
		next.Standby = l.Hosts[2]
	}
	blocker := next.Copy().Dir
	agenttest.Must(t, errors.Join(os.MkdirAll(filepath.Dir(blocker), 0o700), os.WriteFile(blocker, nil, 0o600)))

	const want = "web cannot fail over"
	for range 2 { // the second drain has nothing to move
		op, err := h.Drain(ctx, from, api.PlanRequest{})
		if agenttest.Must(t, err); op.ID != "" {
			op = h.Finished(op.ID)
		}
		if op.Status != cluster.OpFailed || !strings.Contains(op.Error, want) {
			t.Errorf("the drain is %s: %s", op.Status, op.Error)
		}
	}
	op, err := h.Maintain(ctx, api.PlanRequest{Hosts: []string{from}})
	agenttest.Must(t, err)
	agenttest.WaitUntil(t, "the maintenance pauses",
		func() bool { return h.Node().Store.State().Operation(op.ID).Status == cluster.OpPaused })
	if paused := h.Node().Store.State().Operation(op.ID); paused.Maintenance.Stage != cluster.MaintenanceDrain {
		t.Errorf("the maintenance went on: %+v", paused)
	}
	r.WantText(r.Copies(), "kept")

	agenttest.Must(t, os.Remove(blocker))
	r.WaitFor("the new standby is ready", func(c *cluster.Container) bool { return c.HA.Ready && c.HA.Replaced == "" })
	r.WantNoCopy()
	r.Standby.WantOrphans()
}

func TestDrainWithoutAHostForTheStandbyWarns(t *testing.T) {
	t.Parallel()
	for _, drained := range []string{"host1", "host2"} { // the owner, and the standby's host
		_, hosts := agenttest.NewCluster(t, 2)
		h := hosts[0]
		h.Replicate("web", time.Hour)
		op, err := h.Drain(t.Context(), drained, api.PlanRequest{})
		agenttest.Must(t, err)
		if op = h.Finished(op.ID); op.Status != cluster.OpDone ||
			op.Error != "web has no standby until a host can take one" {
			t.Errorf("the drain of %s is %s: %s", drained, op.Status, op.Error)
		}
	}
}
