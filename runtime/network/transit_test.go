package network

import (
	"net/netip"
	"os"
	"testing"
	"time"

	"github.com/google/nftables"

	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/testenv"
)

// A host that forwards for containers forwards no other traffic, unless it already did.
func TestTransit(t *testing.T) {
	testenv.NeedRoot(t)
	for _, before := range []string{"0", "1"} {
		t.Run("forwarding was "+before, func(t *testing.T) {
			dropTransit(t)
			if err := os.WriteFile("/proc/sys/net/ipv4/ip_forward", []byte(before), 0); err != nil {
				t.Fatal(err)
			}
			t.Cleanup(func() { dropTransit(t) })
			n := newNetwork(t, Config{Address: "10.77.0.1/16"})
			neighbour, other, routed, outside := newContainer(t, 1), newContainer(t, 3), newRouted(t, 2), newOutside(t)
			plug(t, n, 101, neighbour, false)
			plug(t, n, 103, other, false)
			for range 2 { // a restarted agent must recognize that we enabled forwarding
				plug(t, n, 102, routed, false)
				if err := n.SetRoutes(runtime.Routes{
					Routed: []netip.Prefix{netip.MustParsePrefix("203.0.113.0/24")},
				}); err != nil {
					t.Fatal(err)
				}
				if !neighbour.reaches(t, routed, 2*time.Second) || !routed.reaches(t, outside, 2*time.Second) ||
					!neighbour.reaches(t, other, 2*time.Second) {
					t.Error("a routed container is not reached, or does not reach anybody, or the LAN is cut")
				}
				if before == "0" == neighbour.reaches(t, outside, 200*time.Millisecond) {
					t.Errorf("a neighbour gets through this host: %v", before == "0")
				}
				if err := n.Unplug(102); err != nil {
					t.Fatal(err)
				}
				dropRouter(t)
			}
			guest := newBehind(t, "docker0", "198.51.100.2/24", "198.51.100.1/24", netip.MustParseAddr("198.51.100.1"))
			if !guest.reaches(t, outside, 2*time.Second) {
				t.Error("containers of a Docker that started later have no connectivity")
			}
			if before == "0" && neighbour.reaches(t, guest, 200*time.Millisecond) {
				t.Error("a neighbour gets to them")
			}
		})
	}
}

func dropTransit(t *testing.T) {
	t.Helper()
	c, err := nftables.New()
	if err != nil {
		t.Fatal(err)
	}
	for _, family := range []nftables.TableFamily{nftables.TableFamilyIPv4, nftables.TableFamilyIPv6} {
		c.DelTable(c.AddTable(&nftables.Table{Family: family, Name: "vzcluster-transit"}))
	}
	if err := c.Flush(); err != nil {
		t.Fatal(err)
	}
}
