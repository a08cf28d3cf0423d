package daemon

import (
	"fmt"
	"testing"
	"time"

	"github.com/vzcluster/vzcluster/agent/config"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/cluster/state"
)

func TestNeededTraffic(t *testing.T) {
	cfg := config.Config{Name: "a", Listen: ":7443", Advertise: "10.0.0.1:7443", Gossip: config.Gossip{Bind: ":7946"}}
	expect := func(what string, got any, want string) {
		t.Helper()
		if fmt.Sprint(got) != want {
			t.Errorf("%s: got %v, want %s", what, got, want)
		}
	}
	s := state.NewState()
	commit := func(c state.Command) {
		t.Helper()
		var err error
		if s, _, err = s.Apply(c); err != nil {
			t.Fatal(err)
		}
	}
	const agent = "{6 7443} {6 7946} {17 7946}"
	expect("before init", neededTraffic(nil, cfg, "br0").Joining, "["+agent+"]")

	commit(state.InitCluster{
		Settings: cluster.Settings{ID: "c", Pool: "10.0.0.0/24", PoolFirst: "10.0.0.50", PoolLast: "10.0.0.99"},
		Host:     cluster.Host{Name: "a", Address: "10.0.0.1:7443", Gossip: "10.0.0.1:7946"},
	})
	expect("the LAN", neededTraffic(s, cfg, "br0").Networks,
		"[{br0 10.0.0.0/24 10.0.0.99 10.0.0.98 10.0.0.1 false false false}]")

	commit(state.AddNetwork{Network: cluster.Network{
		Name: "inner", Kind: cluster.NetworkOverlay,
		Pools: []cluster.AddressPool{{Prefix: "10.9.0.0/24", First: "10.9.0.2", Last: "10.9.0.9"}},
	}})
	expect("alone with an overlay", neededTraffic(s, cfg, "br0").Joining, "["+agent+" {17 4789}]")

	commit(state.AddToken{Token: cluster.Token{ID: "t", Hash: "h", Expires: time.Unix(1, 0)}})
	commit(state.AddHost{TokenID: "t", Host: cluster.Host{Name: "b", Address: "10.0.0.2:1", Gossip: "10.0.0.2:2"}})
	h := neededTraffic(s, cfg, "br0")
	expect("a peer", h.Peers, "[{10.0.0.2 invalid IP ["+agent+" {17 4789}] [{6 1} {6 2} {17 2} {17 4789}]}]")
	expect("unknown hosts", h.Joining, "[]")
}
