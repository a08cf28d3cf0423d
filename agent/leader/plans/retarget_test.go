package plans_test

import (
	"fmt"
	"sync/atomic"
	"testing"

	"github.com/vzcluster/vzcluster/agent/agenttest"
	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/migrate"
)

func TestDrainWhenTargetsRefuse(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		allRefuse, offline bool
		want               cluster.OperationStatus
		steps              int
		mode               string
	}{
		"another host":           {false, false, cluster.OpDone, 2, ""},
		"no needless restart":    {false, true, cluster.OpDone, 2, ""},
		"no host":                {true, false, cluster.OpFailed, 4, ""},
		"restart as last resort": {true, true, cluster.OpDone, 4, cluster.ModeNearLive},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			var first atomic.Value
			l := &agenttest.Cluster{T: t}
			l.OnMigration = func(op *cluster.Operation) string {
				first.CompareAndSwap(nil, op.To)
				refuses := c.allRefuse || first.Load() == op.To
				if refuses && op.Mode == cluster.ModeLive {
					return fmt.Sprintf("%s: %v: its kernel is too old", op.To, migrate.ErrRefused)
				}
				return ""
			}
			l.Grow(3)
			h := l.Hosts[0]
			h.WaitForThreeVoters()
			h.RunOn("host2", "web", 64<<20)

			op, err := h.Drain(t.Context(), "host2", api.PlanRequest{Offline: c.offline})
			agenttest.Must(t, err)
			op = h.Finished(op.ID)
			if op.Status != c.want || len(op.Steps) != c.steps || op.Steps[c.steps-1].Mode != c.mode {
				t.Errorf("the drain is %s (%s), with the steps %+v", op.Status, op.Error, op.Steps)
			}
		})
	}
}
