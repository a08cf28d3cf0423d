package network

import (
	"errors"
	"net"
	"net/netip"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/vishvananda/netlink"

	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/network/fence"
	"github.com/vzcluster/vzcluster/runtime/network/host/desired"
	"github.com/vzcluster/vzcluster/runtime/network/host/drift"
	"github.com/vzcluster/vzcluster/runtime/network/host/naming"
	"github.com/vzcluster/vzcluster/runtime/network/kernel/wireguard"
	"github.com/vzcluster/vzcluster/runtime/testenv"
)

func newTunnel(t *testing.T, local string) *wireguard.Tunnel {
	t.Helper()
	dir := t.TempDir()
	tunnel := &wireguard.Tunnel{
		KeyFile: filepath.Join(dir, "key"), Namespace: filepath.Join(dir, "net"), Local: netip.MustParseAddr(local),
		Port: 7947,
	}
	t.Cleanup(func() {
		if err := tunnel.Remove(); err != nil {
			t.Error(err)
		}
	})
	return tunnel
}

// encryptedRoutes has the overlay 21, which accepts VXLAN packets from a host. It is encrypted if mtu is not 0.
func encryptedRoutes(mtu int, host string) runtime.Routes {
	r := runtime.Routes{Overlays: map[int][]runtime.RemoteNIC{21: nil}, Hosts: parseAddrs(host)}
	if mtu != 0 {
		r.Encrypted = map[int]int{21: mtu}
	}
	return r
}

func dropOverlayAfter(t *testing.T, vni string) {
	t.Cleanup(func() {
		for _, name := range []string{naming.VXLANPrefix + vni, naming.OverlayPrefix + vni} {
			_ = netlink.LinkDel(&netlink.Device{LinkAttrs: netlink.LinkAttrs{Name: name}}) // it may not exist
		}
	})
}

// The overlay's VXLAN ID belonged to a network without encryption, whose interface is still there.
func TestEncryptedOverlayFailsClosed(t *testing.T) {
	testenv.NeedRoot(t)
	tunnel := newTunnel(t, "10.77.0.1")
	taken, err := net.ListenUDP("udp", &net.UDPAddr{Port: tunnel.Port}) // in case the kernel has WireGuard
	if err != nil {
		t.Fatal(err)
	}
	defer taken.Close()
	n := newNetwork(t, Config{Address: "10.77.0.1/16", Local: tunnel.Local, Tunnel: tunnel})
	dropOverlayAfter(t, "21")
	if err := n.SetRoutes(encryptedRoutes(0, "10.77.0.9")); err != nil {
		t.Fatal(err)
	}
	m, r := newInner(t, 21, 2), encryptedRoutes(1370, "10.77.0.9")
	m.nic.Segment, r.OverlayPools = r.Overlay(21), map[int][]netip.Prefix{21: {netip.MustParsePrefix("10.21.0.0/24")}}
	for what, err := range map[string]error{
		"Plug": n.Plug(101, m.pid, []runtime.NIC{m.nic}, false), "SetRoutes": n.SetRoutes(r), "Check": tunnel.Check(),
	} {
		if err == nil || !strings.Contains(err.Error(), "WireGuard") {
			t.Errorf("%s: %v", what, err)
		}
	}
	for _, name := range []string{"vzx21", "vz101"} {
		if l, _ := find(name); l != nil {
			t.Errorf("%s exists", name)
		}
	}
	if err := n.SetRoutes(runtime.Routes{}); err != nil || tunnel.Exists() {
		t.Errorf("the tunnel has outlived its last network: %v", err)
	}
}

// Nothing steers the container's packets here, as after a flush of the rules.
func TestEncryptedOverlayIsNotRoutedToHosts(t *testing.T) {
	testenv.NeedRoot(t)
	t.Cleanup(func() { dropTransit(t) })
	n, m, other := newNetwork(t, Config{}), newInner(t, 21, 2), newOutside(t)
	dropOverlayAfter(t, "21")
	other.alsoHas(t, "eth0", "192.0.2.3/24")
	other.alsoHas(t, "eth0", "2001:db8:2::3/64")
	plug(t, n, 101, m, false)
	if err := n.SetRoutes(runtime.Routes{
		Exits: []runtime.Egress{egressOf(21, "10.21.0.0/24", "10.21.0.1"), egressOf(21, "fd21::/64", "fd21::1")},
	}); err != nil {
		t.Fatal(err)
	}
	defer n.SetRoutes(runtime.Routes{}) //nolint:errcheck // removes the NAT rules
	for _, mtu := range []int{1370, 0} {
		r := encryptedRoutes(mtu, "192.0.2.2")
		r.Gateways = []runtime.Gateway{{Addresses: parseAddrs("192.0.2.9", "192.0.2.2", "2001:db8:2::2")}}
		in := desired.Inputs{Routes: &r} // the kernel may have no WireGuard, so only the filters are applied
		overlay := in.Part(desired.ID{Kind: desired.Segment, Segment: r.Overlay(21)})
		if err := drift.Apply(new(fence.Drops).Compare(overlay.Drops)); err != nil {
			t.Fatal(err)
		}
		for to, want := range map[string]bool{
			"192.0.2.2:80": mtu == 0, "[2001:db8:2::2]:80": mtu == 0, "192.0.2.3:80": true, "[2001:db8:2::3]:80": true,
		} {
			if got := m.seenAs(t, other, to) != ""; got != want {
				t.Errorf("encrypted: %t; %s is reached: %t", mtu != 0, to, got)
			}
		}
	}
}

// newPeer is another host with the overlay 21, in which it has the address 10.21.0.9.
func newPeer(t *testing.T, own, to *wireguard.Tunnel, lan testContainer, knows testContainer) testContainer {
	t.Helper()
	remote := testContainer{pid: lan.pid, nic: runtime.NIC{
		MAC: "02:00:0a:15:01:09", Addresses: []netip.Prefix{netip.MustParsePrefix("10.21.0.9/24")},
	}}
	if err := InNamespace(lan.pid, func() error {
		attrs := netlink.NewLinkAttrs()
		attrs.Name, attrs.MTU = "tunnel", 1350
		attrs.HardwareAddr, _ = net.ParseMAC(remote.nic.MAC)
		err := errors.Join(own.Configure(attrs.MTU, []runtime.WireGuardPeer{peerOf(t, to)}), own.AddLink(netlink.Vxlan{
			LinkAttrs: attrs, VxlanId: 21, Port: naming.VXLANPort, Group: to.Local.AsSlice(),
		}))
		if err != nil {
			return err
		}
		l, err := netlink.LinkByName("tunnel")
		if err != nil {
			return err
		}
		address := &netlink.Addr{IPNet: ipNet(remote.nic.Addresses[0])}
		return errors.Join(netlink.AddrAdd(l, address), netlink.LinkSetUp(l))
	}); err != nil {
		t.Fatal(err)
	}
	remote.knows(t, knows)
	return remote
}

func peerOf(t *testing.T, tunnel *wireguard.Tunnel) runtime.WireGuardPeer {
	key, err := tunnel.PublicKey()
	if err != nil {
		t.Error(err)
	}
	return runtime.WireGuardPeer{Key: key, Address: tunnel.Local}
}

// `make test-kernels` runs this test on kernels that have WireGuard.
func TestEncryptedOverlayAcceptsOnlyPeers(t *testing.T) {
	testenv.NeedRoot(t)
	if err := wireguard.Supported(); err != nil {
		t.Skip(err)
	}
	for name, c := range map[string]struct{ here, there, bits string }{
		"IPv4": {"10.77.0.1", "10.77.1.2", "/16"}, "IPv6": {"fd77::1", "fd77::2", "/64"},
	} {
		t.Run(name, func(t *testing.T) {
			const slow, silent = 20 * time.Second, 2 * time.Second
			here, there := newTunnel(t, c.here), newTunnel(t, c.there)
			n := newNetwork(t, Config{Address: c.here + c.bits, Local: here.Local, Tunnel: here})
			dropOverlayAfter(t, "21")
			set := func(r runtime.Routes) {
				t.Helper()
				if err := n.SetRoutes(r); err != nil {
					t.Fatal(err)
				}
			}
			inner, lan := newInner(t, 21, 2), newContainer(t, 2)
			lan.nic.Addresses, lan.nic.Gateways = []netip.Prefix{netip.MustParsePrefix(c.there + c.bits)}, nil
			plug(t, n, 102, lan, false)
			plug(t, n, 101, inner, false)
			set(encryptedRoutes(0, c.there))
			lan.tunnel(t, 21, c.here, "10.21.0.8/24")
			lan.knows(t, inner)
			if !lan.reaches(t, inner, slow) {
				t.Fatal("clear text does not get into an overlay without encryption")
			}

			r := encryptedRoutes(1350, c.there)
			inner.nic.Segment = r.Overlay(21)
			plug(t, n, 101, inner, false)
			r.Overlays[22], r.Peers = nil, []runtime.WireGuardPeer{peerOf(t, there)} // 22 keeps the VXLAN port open
			dropOverlayAfter(t, "22")
			set(r)
			if lan.reaches(t, inner, silent) {
				t.Error("clear text from a host gets into an encrypted overlay")
			}
			if missing, err := here.Unreachable(); err != nil || len(missing) != 1 || missing[0] != c.there {
				t.Errorf("before a handshake, the unreachable peers are %v, %v", missing, err)
			}

			if err := InNamespace(lan.pid, func() error {
				return netlink.LinkDel(&netlink.Vxlan{LinkAttrs: netlink.LinkAttrs{Name: "tunnel"}})
			}); err != nil {
				t.Fatal(err)
			}
			remote := newPeer(t, there, here, lan, inner)
			r.Overlays[21] = []runtime.RemoteNIC{
				{ID: 103, MAC: remote.nic.MAC, Addresses: parseAddrs(remote.addr()), Host: there.Local},
			}
			set(r)
			if !remote.reaches(t, inner, slow) || !inner.reaches(t, remote, slow) {
				t.Fatal("the peers do not reach each other")
			}
			if missing, err := here.Unreachable(); err != nil || len(missing) > 0 || here.Check() != nil {
				t.Errorf("the unreachable peers are %v, %v; %v", missing, err, here.Check())
			}
			if err := n.SetRoutes(encryptedRoutes(0, c.there)); err == nil {
				t.Error("a stale state has taken the encryption from a container")
			}
			if set(r); !inner.reaches(t, remote, slow) {
				t.Error("a stale state has broken the tunnel")
			}

			r.Peers = nil
			if set(r); remote.reaches(t, inner, silent) || inner.reaches(t, remote, silent) {
				t.Error("a host whose key was withdrawn still exchanges packets")
			}
			if err := n.Unplug(101); err != nil {
				t.Fatal(err)
			}
			set(encryptedRoutes(0, c.there))
			if l, _ := find("vzx21"); l == nil || l.Attrs().NetNsID >= 0 || l.Attrs().MTU != 1430 || here.Exists() {
				t.Errorf("the next network with that VXLAN ID has %+v; the tunnel exists: %t", l, here.Exists())
			}
		})
	}
}
