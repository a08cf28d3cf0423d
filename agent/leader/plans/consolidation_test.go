package plans_test

import (
	"fmt"
	"slices"
	"testing"

	"github.com/vzcluster/vzcluster/agent/agenttest"
	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/cluster"
)

// Emptying a host without a power method saves nothing, and takes the capacity that would have freed another one.
func TestConsolidationPrefersHostsThatCanBeParked(t *testing.T) {
	t.Parallel()
	_, hosts := agenttest.NewCluster(t, 4)
	h, ctx := hosts[0], t.Context()
	h.WaitForThreeVoters()
	h.RunOn("host1", "big1", 900<<20)
	h.RunOn("host2", "big2", 900<<20)
	h.RunOn("host3", "small", 200<<20)
	for i := range 3 {
		h.RunOn("host4", fmt.Sprint("web", i), 200<<20)
	}
	wantFreed := func(park bool, host string) {
		t.Helper()
		op, err := h.Consolidate(ctx, api.PlanRequest{DryRun: true, Park: park})
		agenttest.Must(t, err)
		if !slices.Equal(op.Freed, []string{host}) {
			t.Errorf("with park=%v, the plan frees %v instead of %s: %s", park, op.Freed, host, op.Why)
		}
	}
	wantFreed(true, "host3") // no host can be parked

	_, err := h.SetHost(ctx, "host4",
		api.HostSetRequest{Power: &cluster.Power{Method: cluster.PowerCommand, Hook: "pdu"}})
	agenttest.Must(t, err)
	wantFreed(false, "host3")
	wantFreed(true, "host4")
}
