package network

import (
	"errors"
	"fmt"
	"io"
	"net"
	"net/netip"
	"os"
	"testing"
	"time"

	"github.com/vishvananda/netlink"

	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/testenv"
)

// newOutside creates a machine behind a host interface that is not in the bridge. It has no route to the pools, so it
// can reply only to masqueraded senders.
func newOutside(t *testing.T) testContainer {
	t.Helper()
	m := newBehind(t, "wan", "192.0.2.2/24", "192.0.2.1/24")
	m.alsoHas(t, "eth0", "2001:db8:2::2/64")
	host := testContainer{pid: os.Getpid()}
	host.alsoHas(t, "wan", "2001:db8:2::1/64")
	return m
}

// alsoHas gives an interface one more address.
func (m testContainer) alsoHas(t *testing.T, name, cidr string) {
	t.Helper()
	if err := InNamespace(m.pid, func() error {
		l, err := netlink.LinkByName(name)
		if err != nil {
			return err
		}
		return errors.Join(
			os.WriteFile("/proc/sys/net/ipv6/conf/"+name+"/disable_ipv6", []byte("0"), 0),
			// Without detection of duplicates.
			netlink.AddrReplace(l, &netlink.Addr{IPNet: ipNet(netip.MustParsePrefix(cidr)), Flags: 0x02}),
		)
	}); err != nil {
		t.Fatal(err)
	}
}

// seenAs returns the source address that a server sees for m, or "" if it is unreachable.
func (m testContainer) seenAs(t *testing.T, server testContainer, at string) string {
	t.Helper()
	var ln net.Listener
	if err := InNamespace(server.pid, func() (err error) { ln, err = net.Listen("tcp", at); return err }); err != nil {
		t.Fatal(err)
	}
	defer ln.Close()
	go func() {
		if c, err := ln.Accept(); err == nil {
			fmt.Fprint(c, c.RemoteAddr())
			c.Close()
		}
	}()
	var c net.Conn
	if err := InNamespace(m.pid,
		func() (err error) { c, err = net.DialTimeout("tcp", at, 2*time.Second); return err }); err != nil {
		return ""
	}
	defer c.Close()
	seen, err := io.ReadAll(c)
	if err != nil {
		t.Fatal(err)
	}
	host, _, err := net.SplitHostPort(string(seen))
	if err != nil {
		t.Fatal(err)
	}
	return host
}

// egressOf returns the egress of a network whose containers use the lower half of the last address byte.
func egressOf(vni int, pool, gateway string) runtime.Egress {
	p := netip.MustParsePrefix(pool)
	first, last := p.Addr().AsSlice(), p.Addr().AsSlice()
	first[len(first)-1], last[len(last)-1] = 2, 127
	e := runtime.Egress{VNI: vni, Pool: p, Gateway: netip.MustParseAddr(gateway)}
	e.First, _ = netip.AddrFromSlice(first)
	e.Last, _ = netip.AddrFromSlice(last)
	return e
}

// newInner is a container in an overlay whose gateway is the host.
func newInner(t *testing.T, vni int, last byte) testContainer {
	t.Helper()
	m := newContainer(t, last)
	m.nic.MAC = fmt.Sprintf("02:00:0a:%02x:01:%02x", vni, last)
	m.nic.Segment.VNI = vni
	m.nic.Addresses = []netip.Prefix{
		netip.MustParsePrefix(fmt.Sprintf("10.%d.0.%d/24", vni, last)),
		netip.MustParsePrefix(fmt.Sprintf("fd%d::%x/64", vni, last)),
	}
	m.nic.Gateways = []netip.Addr{
		netip.MustParseAddr(fmt.Sprintf("10.%d.0.1", vni)), netip.MustParseAddr(fmt.Sprintf("fd%d::1", vni)),
	}
	return m
}

func TestEgress(t *testing.T) {
	testenv.NeedRoot(t)
	for _, before := range []string{"0", "1"} {
		t.Run("forwarding was "+before, func(t *testing.T) {
			dropTransit(t)
			t.Cleanup(func() { dropTransit(t) })
			for _, key := range []string{"ipv4/ip_forward", "ipv6/conf/all/forwarding"} {
				if err := os.WriteFile("/proc/sys/net/"+key, []byte(before), 0); err != nil {
					t.Fatal(err)
				}
			}
			n := newNetwork(t, Config{Address: "10.77.0.1/16", NAT: true})
			host := testContainer{pid: os.Getpid()}
			host.alsoHas(t, "vzbr0", "fd77::1/64")
			lan := newContainer(t, 2)
			lan.nic.Addresses = append(lan.nic.Addresses, netip.MustParsePrefix("fd77::2/64"))
			lan.nic.Gateways = append(lan.nic.Gateways, netip.MustParseAddr("fd77::1"))
			neighbour, inner, other, outside :=
				newContainer(t, 200), newInner(t, 10, 2), newInner(t, 11, 3), newOutside(t)
			for id, m := range map[int]testContainer{101: lan, 102: neighbour, 103: inner, 104: other} {
				plug(t, n, id, m, false)
			}
			egress := []runtime.Egress{
				egressOf(0, "10.77.1.0/16", "10.77.0.1"), egressOf(0, "fd77::/64", "fd77::1"),
				egressOf(10, "10.10.0.0/24", "10.10.0.1"), egressOf(10, "fd10::/64", "fd10::1"),
				egressOf(11, "10.11.0.0/24", "10.11.0.1"), egressOf(11, "fd11::/64", "fd11::1"),
			}
			for range 2 { // idempotent
				if err := n.SetRoutes(runtime.Routes{Exits: egress}); err != nil {
					t.Fatal(err)
				}
			}
			for who, m := range map[string]testContainer{
				"the LAN": lan, "an overlay": inner, "another overlay": other,
			} {
				if v4, v6 := m.seenAs(t, outside, "192.0.2.2:80"), m.seenAs(t, outside,
					"[2001:db8:2::2]:80"); v4 != "192.0.2.1" || v6 != "2001:db8:2::1" {
					t.Errorf("a container in %s is seen as %q and %q, want the host's addresses", who, v4, v6)
				}
			}
			for m, from := range map[*testContainer]string{&inner: "10.10.0.2", &lan: "10.77.1.2"} {
				if !answered(t, *m, from+":5000", outside, "192.0.2.2:4790", long) ||
					answered(t, *m, from+":5001", outside, "192.0.2.2:4789", short) {
					t.Errorf("%s should reach every port, but that of the overlays", from)
				}
			}
			if before == "0" && neighbour.reaches(t, outside, 200*time.Millisecond) {
				t.Error("a neighbour with an address of the pool that is no container's gets through this host")
			}
			for who, m := range map[string]testContainer{
				"a neighbour": neighbour, "a container of the LAN": lan, "one of another overlay": other,
			} {
				if m.reaches(t, inner, 200*time.Millisecond) {
					t.Errorf("%s gets into an overlay", who)
				}
			}
			if err := n.SetRoutes(runtime.Routes{}); err != nil {
				t.Fatal(err)
			}
			if seen := inner.seenAs(t, outside, "192.0.2.2:80"); seen != "" {
				t.Errorf("a container is let out as %s by a host that was told to end that", seen)
			}
		})
	}
}
