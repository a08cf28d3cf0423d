package leader_test

import (
	"testing"

	"github.com/vzcluster/vzcluster/agent/agenttest"
	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/cluster"
)

// Capacity reports what fits now and what would fit after the loss of a host.
func TestCapacityAndLoss(t *testing.T) {
	t.Parallel()
	_, hosts := agenttest.NewCluster(t, 3)
	hosts[0].WaitForThreeVoters()
	h := hosts[0]
	all, err := h.Hosts(t.Context())
	agenttest.Must(t, err)
	half := all[0].Capacity.RAM / 2
	shape := api.CreateRequest{Spec: cluster.Spec{Limits: cluster.Limits{RAM: half, CPUUnits: 1024}}}
	capacity, err := h.Capacity(t.Context(), shape)
	agenttest.Must(t, err)
	if capacity.Now != 6 || capacity.AfterLoss != 4 {
		t.Errorf("of half a host's memory %+v fit on three hosts, want 6 and 4", capacity)
	}
	c := h.Run("big", half)
	if capacity, err = h.Capacity(t.Context(), shape); err != nil || capacity.Now != 5 || capacity.AfterLoss != 3 {
		t.Errorf("with one container: %+v, %v", capacity, err)
	}
	loss, err := h.WhatIf(t.Context(), c.Host)
	agenttest.Must(t, err)
	if loss.Protected != 1 || len(loss.Homes) != 1 || len(loss.Unplaced) != 0 || loss.Homes[0].To == c.Host {
		t.Errorf("the loss of %s would mean %+v", c.Host, loss)
	}
	if _, err := h.WhatIf(t.Context(), "nobody"); api.CodeOf(err) != api.CodeNotFound {
		t.Errorf("the loss of a host that is not there: %v", err)
	}
	if _, err := h.Capacity(t.Context(),
		api.CreateRequest{Spec: cluster.Spec{Limits: cluster.Limits{PIDs: 100}}}); api.CodeOf(err) != api.CodeUsage {
		t.Errorf("a shape without memory: %v", err)
	}
}
