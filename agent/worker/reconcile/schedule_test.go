package reconcile_test

import (
	"fmt"
	"strings"
	"testing"

	"github.com/vzcluster/vzcluster/agent/agenttest"
	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/cluster"
)

// A schedule keeps its last snapshots and those of users. It continues after a restart of the leader, and although
// another container fails.
func TestSnapshotSchedule(t *testing.T) {
	t.Parallel()
	h, c := agenttest.OneHost(t)
	ctx := t.Context()
	_, err := h.Snapshot(ctx, "web", api.SnapshotRequest{Name: "often-20200101-000000"})
	agenttest.Must(t, err)
	h.Run("full", 64<<20)
	for i := range cluster.MaxSnapshots {
		_, err := h.Snapshot(ctx, "full", api.SnapshotRequest{Name: fmt.Sprint("s", i)})
		agenttest.Must(t, err)
	}
	_, err = h.AddSnapshotSchedule(ctx,
		api.ScheduleRequest{Name: "often", EveryMS: 1000, Keep: cluster.Retention{Last: 1}})
	agenttest.Must(t, err)
	last := ""
	replaced := func() error {
		now, err := h.Container(ctx, "web")
		if all := now.Snapshots; err != nil || len(all) != 2 || all[0].Schedule != "" || all[1].Schedule != "often" ||
			all[1].Name == last {
			return fmt.Errorf("it has %+v (%v)", all, err)
		}
		last = now.Snapshots[1].Name
		return nil
	}
	agenttest.Eventually(t, "the first snapshot", replaced)
	h.Stop()
	h.Start()
	agenttest.Eventually(t, "a later snapshot replaces it", replaced)
	agenttest.Eventually(t, "the schedule reports the other container", func() error {
		list, err := h.SnapshotSchedules(ctx)
		if len(list) != 1 || !strings.Contains(list[0].Error, "maximum of 64 snapshots") {
			return fmt.Errorf("the schedules are %+v (%v)", list, err)
		}
		return nil
	})
	agenttest.Must(t, h.DeleteSnapshotSchedule(ctx, "often"))
	if got := h.Node().Store.State().Container(c.ID).Snapshots; len(got) < 2 {
		t.Errorf("without the schedule it has %+v", got)
	}
}
