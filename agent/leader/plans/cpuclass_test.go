package plans_test

import (
	"fmt"
	"strings"
	"testing"

	"github.com/vzcluster/vzcluster/agent/agenttest"
	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/cluster"
)

// A maintenance restarts a container for another CPU class only with permission, and not again for the way back.
func TestMaintenanceWithCPUClasses(t *testing.T) {
	t.Parallel()
	l := &agenttest.Cluster{T: t, CPUClasses: map[string]string{"host1": "old", "host2": "new"}}
	l.Grow(2)
	h, ctx := l.Hosts[0], t.Context()
	h.RunOn("host2", "web", 64<<20)
	req := api.PlanRequest{Hosts: []string{"host2"}}
	_, err := h.Maintain(ctx, req)
	if agenttest.WantError(t, err, api.CodeNoFit); !strings.Contains(err.Error(),
		"needs a restart for the other CPU class on host1") {
		t.Errorf("the refusal is %v", err)
	}

	req.Offline = true
	op, err := h.Maintain(ctx, req)
	agenttest.Must(t, err)
	agenttest.Eventually(t, "the plan pauses", func() error {
		if now := h.Node().Store.State().Operation(op.ID); now.Status != cluster.OpPaused {
			return fmt.Errorf("it is %s: %s", now.Status, now.Error)
		}
		return nil
	})
	_, err = h.ActOnPlan(ctx, op.ID, "resume")
	agenttest.Must(t, err)
	op = h.Finished(op.ID)
	if s := op.Steps; op.Status != cluster.OpDone || len(s) != 2 || s[0].Mode != cluster.ModeNearLive ||
		s[0].Status != cluster.StepDone || s[1].Status != cluster.StepWithdrawn ||
		!strings.Contains(op.Error, "CPU class") {
		t.Errorf("the maintenance is %s (%s): %+v", op.Status, op.Error, s)
	}
}

// The hosts' reports of kernel features reach the plans.
func TestDrainAvoidsAnOlderKernel(t *testing.T) {
	t.Parallel()
	l := &agenttest.Cluster{T: t, KernelLacks: map[string]cluster.KernelFeatures{"host1": "mseal"}}
	l.CPUClasses = map[string]string{"host1": "same", "host2": "same"}
	l.Grow(2)
	h := l.Hosts[0]
	h.RunOn("host2", "web", 64<<20)
	agenttest.Eventually(t, "the plan keeps the container", func() error {
		plan, err := h.Drain(t.Context(), "host2", api.PlanRequest{DryRun: true})
		if text := fmt.Sprint(plan, err); !strings.Contains(text, "needs a restart for the older kernel on host1") {
			return fmt.Errorf("the plan is %s", text)
		}
		return nil
	})
}
