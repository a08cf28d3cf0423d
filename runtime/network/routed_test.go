package network

import (
	"errors"
	"net"
	"net/netip"
	"slices"
	"testing"
	"time"

	"github.com/vishvananda/netlink"

	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/network/host/naming"
)

// newRouted creates a container with addresses outside of the LAN's subnet.
func newRouted(t *testing.T, last byte) testContainer {
	t.Helper()
	m := newContainer(t, last)
	m.nic.Segment.Routed = true
	m.nic.Addresses = []netip.Prefix{
		netip.PrefixFrom(netip.AddrFrom4([4]byte{203, 0, 113, last}), 32),
		netip.PrefixFrom(netip.AddrFrom16([16]byte{0x20, 1, 0xd, 0xb8, 15: last}), 128),
	}
	m.nic.Gateways = []netip.Addr{runtime.Router(true), runtime.Router(false)}
	return m
}

// seesRouted makes a machine resolve the addresses of routed containers on the LAN, as the LAN's router would.
func (m testContainer) seesRouted(t *testing.T) {
	t.Helper()
	if err := InNamespace(m.pid, func() error {
		l, err := netlink.LinkByName("eth0")
		if err != nil {
			return err
		}
		for _, p := range []string{"203.0.113.0/24", "2001:db8::/64"} {
			err = errors.Join(err,
				netlink.RouteReplace(&netlink.Route{LinkIndex: l.Attrs().Index, Dst: ipNet(netip.MustParsePrefix(p))}))
		}
		return err
	}); err != nil {
		t.Fatal(err)
	}
}

// dropRouter removes what routed containers share.
func dropRouter(t *testing.T) {
	t.Helper()
	for _, name := range []string{naming.Router, "vzrk0"} {
		if l, _ := find(name); l != nil {
			if err := netlink.LinkDel(l); err != nil {
				t.Error(err)
			}
		}
	}
}

func (m testContainer) addr6() testContainer {
	m.nic.Addresses = m.nic.Addresses[1:]
	return m
}

func TestRouted(t *testing.T) {
	n := newNetwork(t, Config{Address: "10.77.0.1/16"})
	t.Cleanup(func() { dropRouter(t) })
	lan, a, b := newContainer(t, 1), newRouted(t, 2), newRouted(t, 3)
	lan.nic.Addresses = append(lan.nic.Addresses, netip.MustParsePrefix("fd77::1/64"))
	plug(t, n, 101, lan, false)
	plug(t, n, 102, a, false)
	plug(t, n, 103, b, false)
	lan.seesRouted(t)
	if err := n.SetRoutes(runtime.Routes{Routed: []netip.Prefix{netip.MustParsePrefix("203.0.113.0/24")}}); err != nil {
		t.Fatal(err)
	}
	for what, pair := range map[string][2]testContainer{
		"the LAN a container": {lan, a}, "a container the LAN": {a, lan}, "a container another one": {a, b},
		"the LAN a container over IPv6": {lan, a.addr6()}, "a container another one over IPv6": {a, b.addr6()},
	} {
		if !pair[0].reaches(t, pair[1], 2*time.Second) {
			t.Errorf("%s does not reach", what)
		}
	}

	if !a.sendsAs(t, lan) {
		t.Error("what a routed container sends does not arrive")
	}
	spoof := a
	spoof.nic.Addresses = []netip.Prefix{netip.MustParsePrefix("203.0.113.66/32")}
	if err := InNamespace(a.pid, func() error {
		l, err := netlink.LinkByName("eth0")
		if err != nil {
			return err
		}
		return netlink.AddrReplace(l, &netlink.Addr{IPNet: ipNet(spoof.nic.Addresses[0])})
	}); err != nil {
		t.Fatal(err)
	}
	if spoof.sendsAs(t, lan) {
		t.Error("a routed container sends from an address that is not its own")
	}

	if err := n.Close(102); err != nil {
		t.Fatal(err)
	}
	held, err := n.Hold([]runtime.NIC{a.nic})
	if err == nil {
		err = held.HoldAll()
	}
	if err != nil {
		t.Fatal(err)
	}
	defer held.Close()
	if n.answersFor(t, a.nic.Addresses[0].Addr()) {
		t.Error("the host answers for an address whose container is closed: it may be open elsewhere")
	}
	if lan.reaches(t, a, 50*time.Millisecond) {
		t.Fatal("a closed port lets packets through")
	}
	// Simulate a migration whose target is this host again.
	again := newRouted(t, 2)
	plug(t, n, 104, again, false)
	if !n.answersFor(t, again.nic.Addresses[0].Addr()) {
		t.Error("the host does not answer for an address that has come")
	}
	frames := held.Take()
	if len(frames) == 0 {
		t.Fatal("nothing was held")
	}
	var pc net.PacketConn
	if err := InNamespace(again.pid,
		func() (err error) { pc, err = net.ListenPacket("udp", again.addr()+":9"); return err }); err != nil {
		t.Fatal(err)
	}
	defer pc.Close()
	if err := errors.Join(n.Replay(104, []runtime.NIC{again.nic}, frames),
		pc.SetReadDeadline(time.Now().Add(2*time.Second))); err != nil {
		t.Fatal(err)
	}
	if _, _, err := pc.ReadFrom(make([]byte, 1)); err != nil {
		t.Errorf("what was held does not arrive: %v", err)
	}
	if err := n.Unplug(104); err != nil {
		t.Fatal(err)
	}
	if err := n.Unplug(102); err != nil {
		t.Fatal(err)
	}
	if routes, err := netlink.RouteGet(a.nic.Addresses[0].Addr().AsSlice()); err != nil || routes[0].LinkIndex == 0 {
		t.Errorf("the address is routed to %v, %v", routes, err)
	} else if l, err := netlink.LinkByName("vzbr0"); err != nil || routes[0].LinkIndex != l.Attrs().Index {
		t.Errorf("a migrated address is not routed to the LAN: %v, %v", routes, err)
	}
}

// sendsAs reports whether a datagram from the first address of m arrives.
func (m testContainer) sendsAs(t *testing.T, o testContainer) bool {
	t.Helper()
	var pc net.PacketConn
	if err := InNamespace(o.pid,
		func() (err error) { pc, err = net.ListenPacket("udp", o.addr()+":9"); return err }); err != nil {
		t.Fatal(err)
	}
	defer pc.Close()
	if err := InNamespace(m.pid, func() error {
		c, err := net.DialUDP("udp", &net.UDPAddr{IP: m.nic.Addresses[0].Addr().AsSlice()},
			&net.UDPAddr{IP: o.nic.Addresses[0].Addr().AsSlice(), Port: 9})
		if err != nil {
			return err
		}
		defer c.Close()
		_, err = c.Write([]byte("x"))
		return err
	}); err != nil {
		t.Fatal(err)
	}
	if err := pc.SetReadDeadline(time.Now().Add(100 * time.Millisecond)); err != nil {
		t.Fatal(err)
	}
	_, _, err := pc.ReadFrom(make([]byte, 1))
	return err == nil
}

// answersFor reports whether the host proxies an address on the LAN.
func (n *Network) answersFor(t *testing.T, a netip.Addr) bool {
	t.Helper()
	lan, err := netlink.LinkByName(n.conf.Bridge)
	if err != nil {
		t.Fatal(err)
	}
	all, err := netlink.NeighProxyList(lan.Attrs().Index, netlink.FAMILY_V4)
	if err != nil {
		t.Fatal(err)
	}
	return slices.ContainsFunc(all, func(p netlink.Neigh) bool { return p.IP.Equal(a.AsSlice()) })
}
