package network

import (
	"context"
	"errors"
	"io"
	"net"
	"net/netip"
	"os"
	"slices"
	"syscall"
	"testing"
	"time"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/sys/kernel"
	"github.com/vzcluster/vzcluster/runtime/testenv"
)

// floatingHost is a host with a container behind NAT, whose ports 80 are published as 8080 on two floating addresses.
type floatingHost struct {
	runtime.FloatingHost
	t              *testing.T
	n              *Network
	inner, outside testContainer
	addresses      []netip.Addr
	routes         runtime.Routes
}

func newFloatingHost(t *testing.T) *floatingHost {
	testenv.NeedRoot(t)
	n := newNetwork(t, Config{})
	h := &floatingHost{
		FloatingHost: n.Floating(), t: t, n: n, inner: newInner(t, 10, 2), outside: newOutside(t),
		addresses: []netip.Addr{netip.MustParseAddr("192.0.2.50"), netip.MustParseAddr("2001:db8:2::50")},
	}
	h.must(netlink.ConntrackTableFlush(netlink.ConntrackTable)) // earlier tests used the same addresses
	plug(t, n, 101, h.inner, false)
	h.routes = runtime.Routes{
		Exits:    []runtime.Egress{egressOf(10, "10.10.0.0/24", "10.10.0.1"), egressOf(10, "fd10::/64", "fd10::1")},
		Self:     runtime.Gateway{MAC: "06:00:00:00:00:01"},
		Overlays: map[int][]runtime.RemoteNIC{10: nil}, Floating: []runtime.Floating{{VNI: 10, Reserved: h.addresses}},
	}
	for i, a := range h.addresses {
		e := runtime.FloatingExit{Address: a, Pool: h.routes.Exits[i].Pool}
		for _, proto := range []byte{unix.IPPROTO_TCP, unix.IPPROTO_UDP} {
			e.Forwards = append(e.Forwards,
				runtime.Forward{
					Proto: proto, Port: 8080, To: netip.AddrPortFrom(h.inner.nic.Addresses[i].Addr(), 80), Link: e.Pool,
				})
		}
		h.routes.Floating[0].Exits, h.routes.Exits[i].Exit = append(h.routes.Floating[0].Exits, e), h.routes.Self.MAC
	}
	t.Cleanup(func() {
		h.must(h.SetFlows(h.addresses, nil), n.SetRoutes(runtime.Routes{}))
		for _, name := range []string{"vzo10", "vzx10"} {
			if l, _ := find(name); l != nil {
				h.must(netlink.LinkDel(l))
			}
		}
	})
	h.must(n.SetRoutes(h.routes), h.Check(h.addresses), h.Lease(h.addresses, kernel.BootTime()+time.Hour),
		h.Raise(h.addresses))
	return h
}

func (h *floatingHost) must(errs ...error) {
	h.t.Helper()
	if err := errors.Join(errs...); err != nil {
		h.t.Fatal(err)
	}
}

// connect returns both ends of a flow from a client to an address, which reaches the server's port 80.
func (h *floatingHost) connect(proto string, client, server testContainer, to netip.AddrPort) (ends [2]net.Conn) {
	h.t.Helper()
	var ln net.Listener
	var datagrams *net.UDPConn
	h.must(InNamespace(server.pid, func() (err error) {
		if proto == "tcp" {
			ln, err = net.Listen(proto, ":80")
		} else {
			datagrams, err = listenShared(nil)
		}
		return err
	}))
	h.must(InNamespace(client.pid,
		func() (err error) { ends[0], err = net.DialTimeout(proto, to.String(), 10*time.Second); return err }))
	if ln != nil {
		c, err := ln.Accept()
		h.must(err, ln.Close())
		ends[1] = c
	} else {
		_, err := ends[0].Write([]byte{0})
		h.must(err, datagrams.SetDeadline(time.Now().Add(10*time.Second)))
		_, from, err := datagrams.ReadFromUDP(make([]byte, 1))
		h.must(err, datagrams.Close())
		h.must(InNamespace(server.pid, func() (err error) { ends[1], err = listenShared(from); return err }))
	}
	h.t.Cleanup(func() { ends[0].Close(); ends[1].Close() })
	return ends
}

// listenShared opens UDP port 80, which several sockets may share, and connects it unless peer is nil.
func listenShared(peer *net.UDPAddr) (*net.UDPConn, error) {
	share := func(_, _ string, c syscall.RawConn) error {
		return c.Control(func(fd uintptr) { _ = unix.SetsockoptInt(int(fd), unix.SOL_SOCKET, unix.SO_REUSEADDR, 1) })
	}
	var c any
	var err error
	if peer == nil {
		c, err = (&net.ListenConfig{Control: share}).ListenPacket(context.Background(), "udp", ":80")
	} else {
		c, err = (&net.Dialer{Control: share, LocalAddr: &net.UDPAddr{Port: 80}}).Dial("udp", peer.String())
	}
	conn, _ := c.(*net.UDPConn)
	return conn, err
}

// open returns flows of every kind, and checks the addresses that their servers see.
func (h *floatingHost) open(protos ...string) (all [][2]net.Conn) {
	h.t.Helper()
	for i, outside := range []string{"192.0.2.2", "2001:db8:2::2"} {
		published := netip.AddrPortFrom(h.addresses[i], 8080)
		for _, proto := range protos {
			for _, c := range []struct {
				client, server testContainer
				to             netip.AddrPort
				seen           string
			}{
				{h.outside, h.inner, published, outside},
				{h.inner, h.outside, netip.AddrPortFrom(netip.MustParseAddr(outside), 80), h.addresses[i].String()},
				{h.inner, h.inner, published, h.addresses[i].String()},
			} {
				ends := h.connect(proto, c.client, c.server, c.to)
				if seen, _, _ := net.SplitHostPort(ends[1].RemoteAddr().String()); seen != c.seen {
					h.t.Errorf("%s to %s comes from %s, want %s", proto, c.to, seen, c.seen)
				}
				all = append(all, ends)
			}
		}
	}
	return all
}

// carry sends bytes from one end to the other: over TCP more than an unscaled window.
func carry(from, to net.Conn, within time.Duration) error {
	data := make([]byte, map[string]int{"tcp": 300_000, "udp": 100}[from.LocalAddr().Network()])
	go func() { _, _ = from.Write(data) }()
	_ = to.SetReadDeadline(time.Now().Add(within))
	_, err := io.ReadFull(to, make([]byte, len(data)))
	return err
}

func (h *floatingHost) checkAlive(all [][2]net.Conn, first int) {
	h.t.Helper()
	for _, ends := range all {
		if err := errors.Join(carry(ends[first], ends[1-first], 10*time.Second),
			carry(ends[1-first], ends[first], 10*time.Second)); err != nil {
			h.t.Fatalf("from %s to %s: %v", ends[0].LocalAddr(), ends[0].RemoteAddr(), err)
		}
	}
}

func setLoose(t *testing.T, value string) {
	if err := os.WriteFile("/proc/sys/net/netfilter/nf_conntrack_tcp_loose", []byte(value), 0); err != nil {
		t.Fatal(err)
	}
}

func TestFloatingFlowsSurviveTheirTransfer(t *testing.T) {
	h := newFloatingHost(t)
	setLoose(t, "0") // so that no connection is picked up in midstream
	defer setLoose(t, "1")
	all := h.open("tcp", "udp")
	for first := range 2 {
		exported, err := h.Flows(h.addresses, true)
		h.must(err, h.SetFlows(h.addresses, nil))
		if left, _ := h.Flows(h.addresses, true); len(left) > 0 {
			t.Fatalf("%d bytes of connections were not deleted", len(left))
		}
		if h.SetFlows(h.addresses[:1], exported) == nil || h.SetFlows(h.addresses, exported[1:]) == nil {
			t.Error("the connections of another address, or a damaged list, were accepted")
		}
		h.must(h.SetFlows(h.addresses, exported))
		h.checkAlive(all, first)
	}
	if ends, err := h.n.anchorsOf([]runtime.NIC{h.inner.nic}); err != nil || len(ends) > 0 {
		t.Errorf("a migration would tie flows to this host: %v, %v", ends, err)
	}
	h.must(h.Reset(h.addresses))
	for _, ends := range all {
		for _, end := range ends {
			_ = end.SetReadDeadline(time.Now().Add(10 * time.Second))
			if _, ok := end.(*net.TCPConn); ok {
				if _, err := end.Read(make([]byte, 1)); !errors.Is(err, unix.ECONNRESET) {
					t.Errorf("%s was not reset: %v", end.LocalAddr(), err)
				}
			}
		}
	}
}

func TestFloatingPicksUpUnknownConnections(t *testing.T) {
	h := newFloatingHost(t)
	all := h.open("tcp")
	all = [][2]net.Conn{all[0], all[1], all[3], all[4]} // those with the outside
	h.checkAlive(all, 0)
	h.must(h.SetFlows(h.addresses, nil), h.Nudge(h.inner.pid))
	h.checkAlive(all, 1)
}

func TestFloatingIsSilentWithoutALease(t *testing.T) {
	h := newFloatingHost(t)
	all := h.open("tcp", "udp")
	next := restarted(t, h.n).floating // the lease outlives its agent
	h.must(next.Lease(h.addresses, kernel.BootTime()+time.Nanosecond))
	silent := make(chan error)
	for _, ends := range all {
		for first := range 2 {
			go func() { silent <- carry(ends[first], ends[1-first], 300*time.Millisecond) }()
		}
	}
	for range 2 * len(all) {
		if err := <-silent; !errors.Is(err, os.ErrDeadlineExceeded) {
			t.Errorf("a flow without a lease got %v", err)
		}
	}
	answers := func(a netip.Addr) (mac string) {
		h.must(InNamespace(h.outside.pid, func() error {
			link, err := netlink.LinkByName("eth0")
			if err == nil {
				mac = otherUser(t.Context(), link, a, "")
			}
			return err
		}))
		return mac
	}
	for _, a := range h.addresses {
		if mac := answers(a); mac != "" {
			t.Errorf("%s answers for %s without a lease", mac, a)
		}
	}
	h.must(next.Lease(h.addresses, kernel.BootTime()+time.Hour))
	for _, ends := range all {
		if _, ok := ends[0].(*net.TCPConn); ok { // what was sent meanwhile arrives now
			_ = ends[1].SetReadDeadline(time.Now().Add(20 * time.Second))
			_, err := io.ReadFull(ends[1], make([]byte, 1))
			h.must(err)
		}
	}
}

func TestFloatingHidesTheHostAndLeavesNothing(t *testing.T) {
	h := newFloatingHost(t)
	ln, err := net.Listen("tcp", ":2222")
	h.must(err)
	defer ln.Close()
	for _, a := range h.addresses {
		err := InNamespace(h.outside.pid, func() error {
			_, err := net.DialTimeout("tcp", netip.AddrPortFrom(a, 2222).String(), 10*time.Second)
			return err
		})
		if !errors.Is(err, unix.ECONNREFUSED) {
			t.Errorf("a service of the host at %s: %v", a, err)
		}
	}
	if mac, err := h.Probe(t.Context(), netip.MustParseAddr("192.0.2.2")); mac == "" {
		t.Errorf("an address in use seems free: %v", err)
	}
	if _, err := h.Probe(t.Context(), netip.MustParseAddr("198.51.100.2")); err == nil {
		t.Error("an address of another LAN is accepted")
	}
	h.routes.Floating = nil
	h.must(h.n.SetRoutes(h.routes))
	own, err := HostAddresses()
	installed, failed := restarted(t, h.n).floating.Addresses()
	if h.must(err, failed); len(installed) > 0 || slices.Contains(own, h.addresses[0]) ||
		slices.Contains(own, h.addresses[1]) {
		t.Errorf("the host still has %v and fences %v", own, installed)
	}
}

func TestFloatingLeavesOlderFlowsWithTheirHost(t *testing.T) {
	h := newFloatingHost(t)
	without := h.routes
	without.Floating, without.Exits = nil, slices.Clone(without.Exits)
	without.Exits[0].Exit, without.Exits[1].Exit = "", ""
	h.must(h.n.SetRoutes(without))
	ends := h.connect("tcp", h.inner, h.outside, netip.MustParseAddrPort("192.0.2.2:80"))
	h.routes.Exits[0].Exit = "06:00:00:00:00:02" // another host
	h.must(h.n.SetRoutes(h.routes))
	h.checkAlive([][2]net.Conn{ends}, 0)
}
