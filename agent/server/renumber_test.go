package server_test

import (
	"errors"
	"strings"
	"testing"

	"github.com/vzcluster/vzcluster/agent/agenttest"
	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/cluster/state"
	"github.com/vzcluster/vzcluster/runtime/sys/wait"
)

func withNAT(name, subnet string) api.Network {
	return api.Network{
		Name: name, Kind: cluster.NetworkOverlay, NAT: true, Pools: []cluster.AddressPool{{Prefix: subnet}},
	}
}

func TestNATTakesNoSubnetOfAHost(t *testing.T) {
	t.Parallel()
	h, _ := agenttest.OneHost(t)
	ctx := t.Context()
	_, err := h.CreateNetwork(ctx, withNAT("inner", "10.9.0.0/24"))
	agenttest.Must(t, err)
	own := []string{"10.9.0.1", "10.10.0.7", "fd10::7"}
	_, err = h.Node().Store.Commit(ctx, state.UpdateHost{Name: h.Config.Name, Addresses: own})
	agenttest.Must(t, err)

	_, err = h.CreateNetwork(ctx, withNAT("other", "10.10.0.0/24"))
	agenttest.WantError(t, err, api.CodeConflict, "10.10.0.7")
	_, err = h.AddPool(ctx, "inner", cluster.AddressPool{Prefix: "fd10::/64"})
	agenttest.WantError(t, err, api.CodeConflict, "fd10::7")
	_, err = h.ChangePool(ctx, "inner", api.PoolChange{Prefix: "10.10.0.0/24"})
	agenttest.WantError(t, err, api.CodeConflict, "10.10.0.7")
	_, err = h.ChangePool(ctx, "inner", api.PoolChange{Prefix: "10.9.0.0/23"}) // the host's address is the gateway
	agenttest.Must(t, err)

	agenttest.Must(t, h.DeleteNetwork(ctx, "inner"))
	created := wait.Async(func() error {
		_, err := h.CreateNetwork(ctx, withNAT("inner", "10.9.0.0/24"))
		return err
	})
	_, err = h.Node().Store.Commit(ctx, state.UpdateHost{Name: h.Config.Name, Addresses: own[1:]})
	agenttest.Must(t, errors.Join(err, created()))
}

func TestChangeOfASubnetNamesTheContainersOfAHostThatIsDown(t *testing.T) {
	t.Parallel()
	_, hosts := agenttest.NewCluster(t, 2)
	hosts[0].RunOn("host1", "near", 64<<20)
	hosts[0].RunOn("host2", "far", 64<<20)
	hosts[1].Stop()
	change := api.PoolChange{Prefix: "10.88.0.0/24", Gateway: "10.88.0.1", DryRun: true}
	agenttest.WaitUntil(t, "the preview names only that container", func() bool {
		preview, err := hosts[0].ChangePool(t.Context(), cluster.DefaultNetwork, change)
		agenttest.Must(t, err)
		return len(preview.Outdated) == 1 && strings.HasPrefix(preview.Outdated[0], "far")
	})
}
