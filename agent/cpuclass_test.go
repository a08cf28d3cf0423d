package agent

import (
	"fmt"
	"strings"
	"testing"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/cluster"
)

// A maintenance restarts a container for another CPU class only with permission, and not again for the way back.
func TestMaintenanceWithCPUClasses(t *testing.T) {
	t.Parallel()
	l := &testCluster{t: t, engines: map[string]*fakeEngine{}, cpuClasses: map[string]string{"host1": "old", "host2": "new"}}
	l.grow(2)
	h, ctx := l.hosts[0], t.Context()
	h.createOn("host2", "web", 64<<20)
	req := api.PlanRequest{Hosts: []string{"host2"}}
	_, err := h.Maintain(ctx, req)
	if wantCode(t, err, api.CodeNoFit); !strings.Contains(err.Error(), "needs a restart for the other CPU class on host1") {
		t.Errorf("the refusal is %v", err)
	}

	req.Offline = true
	op, err := h.Maintain(ctx, req)
	must(t, err)
	eventually(t, "the plan pauses", func() error {
		if now := h.node().store.State().Operation(op.ID); now.Status != cluster.OpPaused {
			return fmt.Errorf("it is %s: %s", now.Status, now.Error)
		}
		return nil
	})
	_, err = h.ActOnPlan(ctx, op.ID, "resume")
	must(t, err)
	op = h.finished(op.ID)
	if s := op.Steps; op.Status != cluster.OpDone || len(s) != 2 || s[0].Mode != cluster.ModeNearLive ||
		s[0].Status != cluster.StepDone || s[1].Status != cluster.StepWithdrawn || !strings.Contains(op.Error, "CPU class") {
		t.Errorf("the maintenance is %s (%s): %+v", op.Status, op.Error, s)
	}
}
