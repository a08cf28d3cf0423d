package network

import (
	"errors"
	"net"
	"net/netip"
	"os"
	"slices"
	"testing"
	"time"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/network/host/naming"
)

// tunnel makes m send traffic for a network to another machine over VXLAN, as hosts do.
func (m testContainer) tunnel(t *testing.T, vni int, to, cidr string) {
	t.Helper()
	if err := InNamespace(m.pid, func() error {
		attrs := netlink.NewLinkAttrs()
		attrs.Name = "tunnel"
		l := &netlink.Vxlan{LinkAttrs: attrs, VxlanId: vni, Port: naming.VXLANPort, Group: net.ParseIP(to)}
		return errors.Join(netlink.LinkAdd(l),
			netlink.AddrReplace(l, &netlink.Addr{IPNet: ipNet(netip.MustParsePrefix(cidr))}), netlink.LinkSetUp(l))
	}); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		_ = InNamespace(m.pid, func() error {
			l, err := find("tunnel")
			if l == nil {
				return err
			}
			return netlink.LinkDel(l)
		})
	})
}

// knows adds the MAC of another container to m's neighbour table, because nothing answers for it.
func (m testContainer) knows(t *testing.T, o testContainer) {
	t.Helper()
	if err := InNamespace(m.pid, func() error {
		l, err := netlink.LinkByName("tunnel")
		if err != nil {
			return err
		}
		mac, err := net.ParseMAC(o.nic.MAC)
		if err != nil {
			return err
		}
		return netlink.NeighSet(&netlink.Neigh{
			LinkIndex: l.Attrs().Index, State: netlink.NUD_PERMANENT, HardwareAddr: mac, IP: net.ParseIP(o.addr()),
		})
	}); err != nil {
		t.Fatal(err)
	}
}

// A container on the hosts' LAN can send to the VXLAN port but cannot reach an overlay.
func TestOverlaysAcceptOnlyClusterHosts(t *testing.T) {
	n := newNetwork(t, Config{Address: "10.77.0.1/16"})
	inner, lan, other := newInner(t, 10, 2), newContainer(t, 2), newContainer(t, 3)
	for id, m := range map[int]testContainer{101: inner, 102: lan, 103: other} {
		plug(t, n, id, m, false)
	}
	lan.tunnel(t, 10, "10.77.0.1", "10.10.0.9/24")
	lan.knows(t, inner)
	reach := func(hosts ...netip.Addr) {
		t.Helper()
		if err := n.SetRoutes(runtime.Routes{Overlays: map[int][]runtime.RemoteNIC{10: nil}, Hosts: hosts}); err !=
			nil {
			t.Fatal(err)
		}
	}
	reach(netip.MustParseAddr("10.77.0.9"), netip.MustParseAddr("fd77::9"))
	if lan.reaches(t, inner, 200*time.Millisecond) {
		t.Error("a container gets into an overlay by sending as a host does")
	}
	reach(netip.MustParseAddr(lan.addr()))
	if !lan.reaches(t, inner, 2*time.Second) {
		t.Error("a host does not get into an overlay")
	}

	other.tunnel(t, 99, "10.77.0.1", "10.99.0.2/24")
	host := testContainer{pid: os.Getpid()}
	host.tunnel(t, 99, "10.77.1.3", "10.99.0.1/24")
	if !answered(t, other, "10.99.0.2:5000", host, "10.99.0.1:5000", long) {
		t.Error("a VXLAN that is no overlay of this cluster is cut")
	}
}

// An overlay survives the agent, so a new agent must replace the endpoint address of its predecessor.
func TestOverlayFollowsTheHostAddress(t *testing.T) {
	n := newNetwork(t, Config{Address: "10.77.0.1/16"})
	remote := runtime.RemoteNIC{ID: 102, MAC: "02:00:00:00:00:66", Host: netip.MustParseAddr("10.77.0.9")}
	for _, local := range []string{"10.77.0.1", "10.77.0.2"} {
		n.conf.Local = netip.MustParseAddr(local)
		n = restarted(t, n)
		if err := n.SetRoutes(runtime.Routes{Overlays: map[int][]runtime.RemoteNIC{10: {remote}}}); err != nil {
			t.Fatal(err)
		}
		l, err := netlink.LinkByName("vzx10")
		if err != nil {
			t.Fatal(err)
		}
		entries, err := netlink.NeighList(l.Attrs().Index, unix.AF_BRIDGE)
		forwards := slices.ContainsFunc(entries,
			func(e netlink.Neigh) bool { return e.IP.String() == remote.Host.String() })
		if got := l.(*netlink.Vxlan).SrcAddr.String(); got != local || l.Attrs().MasterIndex == 0 || !forwards {
			t.Errorf("it sends from %s, want %s; its entries are %v, %v", got, local, entries, err)
		}
	}
}
