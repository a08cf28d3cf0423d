package filter

import (
	"net/netip"
	"slices"
	"testing"

	"github.com/vzcluster/vzcluster/runtime"
)

func TestPortsOfARangeShareTheirChainCheaply(t *testing.T) {
	office := []runtime.FirewallRule{{Peer: netip.MustParsePrefix("192.0.2.0/24")}, {Deny: true}}
	filters := slices.Repeat([]runtime.PortFilter{{Clients: office}}, 1024)
	filters[1].Clients = office[1:]
	var names []string
	allocations := testing.AllocsPerRun(1, func() { names = new(table).addClientChains(filters) })
	if want := []string{"clients-0", "clients-1", "clients-0", "clients-0"}; !slices.Equal(names[:4], want) {
		t.Errorf("the chains are %v, want %v", names[:4], want)
	}
	if len(names) != len(filters) || allocations >= float64(len(filters)) {
		t.Errorf("%d names took %v allocations", len(names), allocations)
	}
}
