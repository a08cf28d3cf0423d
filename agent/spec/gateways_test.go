package spec

import (
	"fmt"
	"testing"
	"time"

	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/cluster/state"
)

func TestGatewaysHaveAddressesOfTheirOwn(t *testing.T) {
	shared := []string{"10.10.0.1", "172.17.0.1", "fd00::1"} // the overlay's gateway, and a bridge of Docker
	s := commit(t, oneHost(t), state.UpdateHost{Name: "h1", Addresses: append(shared, "fd77::11")})
	if r := Routes(s, h1); fmt.Sprint(r.Self.Addresses) != "[10.77.0.11 fd00::1 fd77::11]" ||
		r.Self.MAC != GatewayMAC("h1") || len(r.Gateways) > 0 {
		t.Errorf("a single host is %+v, and has the others %+v", r.Self, r.Gateways)
	}
	s = commit(t, s, state.AddToken{Token: cluster.Token{ID: "t", Hash: "h", Expires: time.Unix(1, 0)}},
		state.AddHost{
			TokenID: "t", Host: cluster.Host{
				Name: "h2", Address: "10.77.0.12:7443", Gossip: "10.77.0.12:7946", Addresses: shared,
			},
		})
	r := Routes(s, h1)
	if want := "[{" + GatewayMAC("h2") + " 10.77.0.12 [10.77.0.12]}]"; fmt.Sprint(r.Self.Addresses) !=
		"[10.77.0.11 fd77::11]" || fmt.Sprint(r.Gateways) != want {
		t.Errorf("one of two hosts is %+v, and has the others %+v", r.Self, r.Gateways)
	}
}
