package doctor

import (
	"errors"
	"testing"
)

func TestNetworksThatCannotWorkAreFound(t *testing.T) {
	refused := errors.New("no")
	for _, c := range []struct {
		network Network
		vlans   error
		want    string
	}{
		{Network{Name: "a"}, refused, ""},
		{Network{Name: "a", VLAN: 5}, nil, ""},
		{Network{Name: "a", VLAN: 5}, refused, "a needs a VLAN interface, which the kernel refuses: no"},
		{Network{Name: "a", Bridge: "vzabsent"}, nil, "a needs the bridge vzabsent, which does not exist"},
		{Network{Name: "a", Bridge: "lo"}, nil, "a needs the bridge lo, which is a device"},
	} {
		got := ""
		for _, f := range checkNetworks([]Network{c.network}, func() error { return c.vlans }) {
			got += f.Found
		}
		if got != c.want {
			t.Errorf("%+v: got %q, want %q", c.network, got, c.want)
		}
	}
}
