package network

import (
	"fmt"
	"net/netip"
	"strings"
	"testing"

	"github.com/vzcluster/vzcluster/runtime"
)

// The kernel must report each entry as it was written. Otherwise every change would write all of them again.
func TestOverlayEntriesFollowTheRemoteNICs(t *testing.T) {
	n := newNetwork(t, Config{Address: "10.77.0.1/16"})
	defer shell(t, "ip link del vzx997; ip link del vzo997")
	var remote []runtime.RemoteNIC
	for i := range 3 {
		remote = append(remote, runtime.RemoteNIC{
			ID: 200 + i, MAC: fmt.Sprintf("02:00:00:00:00:%02x", i), Host: netip.MustParseAddr("10.77.0.9"),
			Addresses: parseAddrs(fmt.Sprint("10.10.0.", i+1), fmt.Sprint("10.10.1.", i+1)),
		})
	}
	check := func(step string) {
		t.Helper()
		if err := n.SetRoutes(runtime.Routes{Overlays: map[int][]runtime.RemoteNIC{997: remote}}); err != nil {
			t.Fatal(err)
		}
		have := output(t, "bridge fdb show dev vzx997; ip neigh show dev vzo997")
		for _, nic := range remote {
			for _, want := range []string{
				fmt.Sprintf("%s dst %s", nic.MAC, nic.Host), nic.MAC + " sticky master",
				fmt.Sprintf("%s lladdr %s", nic.Addresses[0], nic.MAC),
			} {
				if !strings.Contains(have, want) {
					t.Errorf("%s: no %q in\n%s", step, want, have)
				}
			}
		}
		if len(remote) == 2 && strings.Contains(have, "02:00:00:00:00:02") {
			t.Errorf("%s: entries are left:\n%s", step, have)
		}
		wantNoRepairs(t, n, step)
	}
	check("at first")
	shell(t, "ip neigh del 10.10.0.1 dev vzo997; bridge fdb del 02:00:00:00:00:01 dev vzx997 master")
	check("after entries were lost")
	remote[0].Host = netip.MustParseAddr("10.77.0.8")
	check("after a migration")
	remote = remote[:2]
	check("after a destruction")
}
