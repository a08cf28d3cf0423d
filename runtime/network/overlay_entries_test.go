package network

import (
	"fmt"
	"net"
	"net/netip"
	"slices"
	"testing"

	"github.com/vishvananda/netlink"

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
	all := slices.Clone(remote)
	check := func(step string) {
		t.Helper()
		if err := n.SetRoutes(runtime.Routes{Overlays: map[int][]runtime.RemoteNIC{997: remote}}); err != nil {
			t.Fatal(err)
		}
		bridge, _ := netlink.LinkByName("vzo997")
		vxlan, _ := netlink.LinkByName("vzx997")
		o, err := readOverlayEntries(bridge, vxlan)
		if err != nil {
			t.Fatal(err)
		}
		for _, f := range slices.Concat(all, remote) {
			mac, _ := net.ParseMAC(f.MAC)
			for _, e := range o.entriesFor(mac, f) {
				same := func(have netlink.Neigh) bool { return keyOf(have) == keyOf(e) }
				want := slices.ContainsFunc(remote, func(r runtime.RemoteNIC) bool {
					return r.ID == f.ID && slices.ContainsFunc(o.entriesFor(mac, r), same)
				})
				if got := slices.ContainsFunc(slices.Concat(o.forwarding, o.neighbours), same); got != want {
					t.Errorf("%s: the kernel has %+v: %t, want %t", step, e, got, want)
				}
			}
		}
	}
	check("at first")
	shell(t, "ip neigh del 10.10.0.1 dev vzo997; bridge fdb del 02:00:00:00:00:01 dev vzx997 master")
	check("after entries were lost")
	remote[0].Host = netip.MustParseAddr("10.77.0.8")
	check("after a migration")
	remote = remote[:2]
	check("after a destruction")
}
