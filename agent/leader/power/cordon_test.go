package power_test

import (
	"testing"

	"github.com/vzcluster/vzcluster/agent/agenttest"
	"github.com/vzcluster/vzcluster/agent/leader/power"
	"github.com/vzcluster/vzcluster/cluster"
)

// A plan takes seconds to prepare, so a user's cordon can also precede that of a plan that has seen an active host.
func TestUndoCordonKeepsThatOfAUser(t *testing.T) {
	t.Parallel()
	_, hosts := agenttest.NewCluster(t, 1)
	h, ctx := hosts[0], t.Context()
	pc := &power.Controller{Store: h.Node().Store}
	plan := func() error { return pc.Cordon(ctx, "host1") }
	user := func() error {
		_, err := h.SetHostState(ctx, "host1", cluster.HostCordoned)
		return err
	}
	for name, c := range map[string]struct {
		cordons []func() error
		want    cluster.HostState
	}{
		"plan":            {[]func() error{plan}, cluster.HostActive},
		"user, then plan": {[]func() error{user, plan}, cluster.HostCordoned},
		"plan, then user": {[]func() error{plan, user}, cluster.HostCordoned},
	} {
		_, err := h.SetHostState(ctx, "host1", cluster.HostActive)
		agenttest.Must(t, err)
		for _, cordon := range c.cordons {
			agenttest.Must(t, cordon())
		}
		agenttest.Must(t, pc.UndoCordon(ctx, "host1"))
		if got := pc.Store.State().Host("host1").State; got != c.want {
			t.Errorf("%s: the host is %s, want %s", name, got, c.want)
		}
	}
}
