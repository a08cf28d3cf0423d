package agent_test

import (
	"net"
	"testing"

	"github.com/vzcluster/vzcluster/agent/agenttest"
	"github.com/vzcluster/vzcluster/agent/peer"
	"github.com/vzcluster/vzcluster/cluster"
)

func TestTransfersPreferTheSecondAddress(t *testing.T) {
	t.Parallel()
	_, hosts := agenttest.NewCluster(t, 2)
	from, to := hosts[0], hosts[1]
	restart := func(transferAddress string) {
		to.Stop()
		to.Config.TransferAddress = transferAddress
		to.Start()
		agenttest.WaitUntil(t, "the address is recorded", func() bool {
			return from.Node().Store.State().Host(to.Config.Name).TransferAddress == transferAddress
		})
	}
	wantDial := func(address string) {
		t.Helper()
		conn, err := from.Node().Peers.Transfers.Dial(t.Context(), to.Config.Name, peer.ProtoHTTP)
		agenttest.Must(t, err)
		defer conn.Close()
		if got := conn.RemoteAddr().String(); got != address {
			t.Fatalf("the transfer goes to %s, want %s", got, address)
		}
	}

	second := agenttest.UniqueAddress()
	silent, err := net.Listen("tcp", second) // it takes the port from the agent, and never answers
	agenttest.Must(t, err)
	defer silent.Close()
	restart(second)
	wantDial(to.Config.Advertise)
	from.WantEvent(cluster.TypeNetworkLost, second)

	silent.Close()
	restart(second)
	from.WantEvent(cluster.TypeNetworkRestored)
	wantDial(second)

	restart("")
	wantDial(to.Config.Advertise)
}
