package network

import (
	"cmp"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"os"
	"os/exec"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/google/nftables"
	"github.com/miekg/dns"
	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/network/nameserver"
	"github.com/vzcluster/vzcluster/runtime/testenv"
)

// site is a host with the addresses 10.77.0.1 and fd77::1, a routed network, the overlays 10 with NAT and 12 without,
// and a machine behind another interface.
type site struct {
	*Network
	t             *testing.T
	host, outside testContainer
	routes        runtime.Routes
	isolation     runtime.Isolation
	lastID        int
}

func parseAddrs(texts ...string) (all []netip.Addr) {
	for _, text := range texts {
		all = append(all, netip.MustParseAddr(text))
	}
	return all
}

func newSite(t *testing.T) *site {
	testenv.NeedRoot(t)
	loopbackUp(t)
	dropTransit(t)
	for _, key := range []string{"ipv4/ip_forward", "ipv6/conf/all/forwarding"} { // a host that routes everything
		if err := os.WriteFile("/proc/sys/net/"+key, []byte("1"), 0); err != nil {
			t.Fatal(err)
		}
	}
	s := &site{
		Network: newNetwork(t, Config{Address: "10.77.0.1/16"}), t: t, host: testContainer{pid: os.Getpid()},
		outside: newOutside(t), lastID: 200,
	}
	s.host.alsoHas(t, "vzbr0", "fd77::1/64")
	s.routes = runtime.Routes{
		Exits: []runtime.Egress{egressOf(10, "10.10.0.0/24", "10.10.0.1"), egressOf(10, "fd10::/64", "fd10::1")},
		Pools: []runtime.AddressRange{
			{First: netip.MustParseAddr("10.77.1.1"), Last: netip.MustParseAddr("10.77.1.99")},
			{First: netip.MustParseAddr("fd77::1:1"), Last: netip.MustParseAddr("fd77::1:99")},
		},
		OverlayPools: map[int][]netip.Prefix{
			10: {netip.MustParsePrefix("10.10.0.0/24"), netip.MustParsePrefix("fd10::/64")},
			12: {netip.MustParsePrefix("10.12.0.0/24"), netip.MustParsePrefix("fd12::/64")},
		},
	}
	s.isolation = runtime.Isolation{
		FirstMAC: "02:76:7a:00:00:00", LastMAC: "02:76:81:ff:ff:ff", Closed: []int{12},
		Hosts: parseAddrs("10.77.0.1", "fd77::1", "192.0.2.1", "2001:db8:2::1", "10.10.0.1", "fd10::1"),
	}
	t.Cleanup(func() {
		for id := 201; id <= s.lastID; id++ {
			_, _ = s.Unplug(id), s.Forget(id)
		}
		_ = s.SetRoutes(runtime.Routes{})
		dropRouter(t)
		dropIsolation(t)
	})
	return s
}

func dropIsolation(t *testing.T) {
	c, err := nftables.New()
	if err != nil {
		t.Fatal(err)
	}
	for _, family := range []nftables.TableFamily{nftables.TableFamilyBridge, nftables.TableFamilyINet} {
		c.DelTable(c.AddTable(&nftables.Table{Family: family, Name: "vzcluster-isolation"}))
	}
	if err := c.Flush(); err != nil {
		t.Fatal(err)
	}
}

func (s *site) apply() {
	s.t.Helper()
	if err := errors.Join(s.Isolate(s.isolation), s.SetRoutes(s.routes)); err != nil {
		s.t.Fatal(err)
	}
}

// add plugs a container into a network: lan, routed, nat or closed. The host knows it only if it has a group.
func (s *site) add(network, group string) testContainer {
	s.lastID++
	last := byte(s.lastID - 199)
	var m testContainer
	switch network {
	case "lan":
		m = newContainer(s.t, last)
		m.nic.Addresses = append(m.nic.Addresses, netip.MustParsePrefix(fmt.Sprintf("fd77::1:%d/64", last)))
		m.nic.Gateways = append(m.nic.Gateways, netip.MustParseAddr("fd77::1"))
	case "routed":
		m = newRouted(s.t, last)
	case "nat":
		m = newInner(s.t, 10, last)
	case "closed":
		m = newInner(s.t, 12, last)
		m.nic.Gateways = nil
	}
	m.nic.MAC = fmt.Sprintf("02:76:7a:00:00:%02x", s.lastID)
	plug(s.t, s.Network, s.lastID, m, false)
	if group == "" {
		return m
	}
	member := runtime.Member{ID: s.lastID, MAC: m.nic.MAC}
	if network != "closed" {
		member.Addresses = parseAddrs(m.addr(), m.addr6().addr())
	}
	s.isolation.Containers = append(s.isolation.Containers, member.Addresses...)
	if !slices.ContainsFunc(s.isolation.Groups, func(g runtime.Group) bool { return g.Name == group }) {
		s.isolation.Groups = append(s.isolation.Groups, runtime.Group{Name: group})
	}
	g := &s.isolation.Groups[slices.IndexFunc(s.isolation.Groups,
		func(g runtime.Group) bool { return g.Name == group })]
	g.Members = append(g.Members, member)
	return m
}

// machine plugs a machine that is not a container into the LAN.
func (s *site) machine(last byte) testContainer {
	s.lastID++
	m := newContainer(s.t, last)
	m.nic.Addresses = append(m.nic.Addresses, netip.MustParsePrefix(fmt.Sprintf("fd77::1:%d/64", last)))
	plug(s.t, s.Network, s.lastID, m, false)
	return m
}

func (m testContainer) both() []string { return []string{m.addr(), m.addr6().addr()} }

func (m testContainer) linkLocal() string {
	mac, _ := net.ParseMAC(m.nic.MAC)
	return net.IP{0xfe, 0x80, 8: mac[0] ^ 2, mac[1], mac[2], 0xff, 0xfe, mac[3], mac[4], mac[5]}.String() + "%eth0"
}

// probe is one attempt to deliver a datagram, or to open a connection, from one machine to a port of another.
type probe struct {
	why      string
	from, to testContainer
	network  string
	address  string
	port     int
	listens  int // 0: port
	want     bool
	seenAs   string // empty: any address
}

// socketAddress resolves a zone in the current namespace. The net package caches the interfaces of all namespaces.
func socketAddress(address string, port int) string {
	a := netip.MustParseAddr(address)
	if a.Zone() != "" {
		if l, err := netlink.LinkByName(a.Zone()); err == nil {
			a = a.WithZone(fmt.Sprint(l.Attrs().Index))
		}
	}
	return netip.AddrPortFrom(a, uint16(port)).String()
}

// check runs the probes at the same time. It repeats those that should arrive until they do.
func check(t *testing.T, probes ...probe) {
	t.Helper()
	var arrived sync.Map // the receiver and the probe's index to the sender's address
	listening := map[string]bool{}
	for _, p := range probes {
		at := fmt.Sprint(":", cmp.Or(p.listens, p.port))
		if key := fmt.Sprint(p.to.pid, p.network, at); !listening[key] {
			listening[key] = true
			defer p.to.record(t, p.network, at, &arrived)()
		}
	}
	var all sync.WaitGroup
	for i, p := range probes {
		all.Go(func() {
			limit, id := map[bool]time.Duration{true: 2 * long, false: 2 * short}[p.want], fmt.Sprint(i)
			var from any
			for start := time.Now(); from == nil &&
				time.Since(start) < limit; from, _ = arrived.Load(fmt.Sprint(p.to.pid, "/", id)) {
				_ = InNamespace(p.from.pid, func() error {
					c, err := net.DialTimeout(p.network, socketAddress(p.address, p.port), short)
					if err == nil {
						_, _ = c.Write([]byte(id))
						c.Close()
					}
					return err
				})
				time.Sleep(short / 3)
			}
			if (from != nil) != p.want || p.want && p.seenAs != "" && from != p.seenAs {
				t.Errorf("%s: %s to %s port %d arrived from %v; want arrival %t %s", p.why, p.network, p.address,
					p.port, from, p.want, p.seenAs)
			}
		})
	}
	all.Wait()
}

// record stores the sender of each message that arrives at a port, until stop is called.
func (m testContainer) record(t *testing.T, network, at string, senders *sync.Map) (stop func() error) {
	t.Helper()
	store := func(message []byte, from net.Addr) {
		host, _, _ := net.SplitHostPort(from.String())
		senders.Store(fmt.Sprint(m.pid, "/", string(message)), host)
	}
	var ln net.Listener
	var pc net.PacketConn
	if err := InNamespace(m.pid, func() (err error) {
		if network == "udp" {
			pc, err = net.ListenPacket(network, at)
		} else {
			ln, err = net.Listen(network, at)
		}
		return err
	}); err != nil {
		t.Fatal(err)
	}
	buf := make([]byte, 16)
	if pc != nil {
		go func() {
			for size, from, err := pc.ReadFrom(buf); err == nil; size, from, err = pc.ReadFrom(buf) {
				store(buf[:size], from)
			}
		}()
		return pc.Close
	}
	go func() {
		for c, err := ln.Accept(); err == nil; c, err = ln.Accept() {
			_ = c.SetDeadline(time.Now().Add(short))
			size, _ := c.Read(buf)
			store(buf[:size], c.RemoteAddr())
			c.Close()
		}
	}()
	return ln.Close
}

// datagrams returns a UDP probe for each address.
func datagrams(why string, from, to testContainer, want bool, addresses ...string) (all []probe) {
	for _, a := range addresses {
		all = append(all, probe{why: why, from: from, to: to, network: "udp", address: a, port: 9, want: want})
	}
	return all
}

// routeVia makes m send everything for another container to a gateway.
func (m testContainer) routeVia(t *testing.T, o testContainer, gateways ...string) {
	t.Helper()
	if err := InNamespace(m.pid, func() (err error) {
		for i, a := range parseAddrs(o.both()...) {
			err = errors.Join(err, netlink.RouteReplace(&netlink.Route{
				Dst: ipNet(netip.PrefixFrom(a, a.BitLen())), Gw: net.ParseIP(gateways[i]),
			}))
		}
		return err
	}); err != nil {
		t.Fatal(err)
	}
}

func TestProjectsAreIsolated(t *testing.T) {
	s := newSite(t)
	in := map[string][3]testContainer{}
	for _, network := range []string{"lan", "routed", "nat", "closed"} {
		in[network] = [3]testContainer{s.add(network, "a"), s.add(network, "a"), s.add(network, "b")}
	}
	detour, lan, machine := s.add("lan", "a"), in["lan"], s.machine(200)
	detour.routeVia(t, lan[1], "10.77.0.1", "fd77::1")
	detour.routeVia(t, lan[2], "10.77.0.1", "fd77::1")
	probes := func(linked bool) (all []probe) {
		for _, pair := range [][2]string{
			{"lan", "lan"},
			{"routed", "routed"},
			{"nat", "nat"},
			{"closed", "closed"},
			{"lan", "routed"},
			{"routed", "lan"},
			{"nat", "lan"},
			{"nat", "routed"},
		} {
			from, same, other := in[pair[0]][0], in[pair[1]][1], in[pair[1]][2]
			all = slices.Concat(all, datagrams(fmt.Sprint(pair, " in one project"), from, same, true, same.both()...),
				datagrams(fmt.Sprint(pair), from, other, linked, other.both()...))
		}
		return slices.Concat(all,
			datagrams("through the host in one project", detour, lan[1], true, lan[1].both()...),
			datagrams("through the host", detour, lan[2], linked, lan[2].both()...),
			datagrams("link-local in one project", lan[0], lan[1], true, lan[1].linkLocal(), "ff02::1%eth0",
				"10.77.255.255"),
			datagrams("link-local", lan[0], lan[2], linked, lan[2].linkLocal(), "ff02::1%eth0", "10.77.255.255"),
			datagrams("from the LAN", machine, lan[2], true, lan[2].both()...),
			datagrams("to the LAN", lan[2], machine, true, machine.both()...))
	}
	s.apply()
	check(t, probes(false)...)

	dropIsolation(t) // as a restart of the host's firewall does
	groups := s.isolation.Groups
	for remote := range groups { // one group runs on a host that does not know the other yet
		s.isolation.Groups = slices.Clone(groups)
		s.isolation.Groups[remote].Members = slices.Clone(groups[remote].Members)
		for i := range groups[remote].Members {
			s.isolation.Groups[remote].Members[i].ID += 1000
		}
		s.apply()
		routed := in["routed"]
		check(t, slices.Concat(
			datagrams("one port filters", lan[0], lan[2], false, append(lan[2].both(), lan[2].linkLocal())...),
			datagrams("one port filters", routed[0], routed[2], false, routed[2].both()...))...)
	}

	s.isolation.Groups, s.isolation.Pools = groups, s.routes.Pools
	unknown := s.add("lan", "")
	s.apply()
	check(t, slices.Concat(datagrams("NAT to a new container", in["nat"][0], unknown, false, unknown.both()...),
		datagrams("broadcasts of a new container", unknown, lan[0], false, "ff02::1%eth0", "10.77.255.255"),
		datagrams("NAT to the outside", in["nat"][0], s.outside, true, "192.0.2.2", "2001:db8:2::2"))...)

	groups[0].Peers, groups[1].Peers = []string{"b"}, []string{"a"}
	s.apply()
	check(t, probes(true)...)
	if _, err := exec.LookPath("nft"); err == nil {
		if out, err := exec.Command("nft", "list", "ruleset").CombinedOutput(); err != nil {
			t.Errorf("nft cannot list the rules: %v\n%s", err, out)
		}
	}
}

func TestIsolationOfManyProjects(t *testing.T) {
	s := newSite(t)
	for id := range 5000 {
		if id%10 == 0 {
			s.isolation.Groups = append(s.isolation.Groups, runtime.Group{Name: fmt.Sprint("p", id)})
		}
		g, a := &s.isolation.Groups[id/10], netip.AddrFrom4([4]byte{10, 80, byte(id >> 8), byte(id)})
		g.Members = append(g.Members,
			runtime.Member{
				ID: 1000 + id, MAC: fmt.Sprintf("02:76:7a:01:%02x:%02x", id>>8, id&255), Addresses: []netip.Addr{a},
			})
		s.isolation.Containers = append(s.isolation.Containers, a)
	}
	a, b := s.add("lan", "p0"), s.add("lan", "p4990")
	start := time.Now()
	s.apply()
	whole := time.Since(start)
	c := s.add("lan", "p0")
	start = time.Now()
	if err := s.Isolate(s.isolation); err != nil {
		t.Fatal(err)
	}
	t.Logf("5,000 containers in 500 projects took %v, and one more container %v", whole, time.Since(start))
	check(t, slices.Concat(datagrams("in one project", a, c, true, c.addr()),
		datagrams("between projects", b, c, false, c.addr()))...)
}

func TestConnectWaitsForIsolation(t *testing.T) {
	n, m, refused := newNetwork(t, Config{}), newContainer(t, 1), errors.New("refused")
	n.BeforeConnect(func() error { return refused })
	nics := []runtime.NIC{m.nic}
	if plugged, changed := n.Plug(101, m.pid, nics, false), n.Change(101, m.pid, nics); !errors.Is(plugged, refused) ||
		!errors.Is(changed, refused) {
		t.Errorf("Plug returned %v and Change %v", plugged, changed)
	}
}

// chooseMAC changes the MAC address of m, which was added last, to one outside of the cluster's range.
func (s *site) chooseMAC(m testContainer) testContainer {
	m.nic.MAC = fmt.Sprintf("bc:24:11:00:00:%02x", s.lastID)
	s.isolation.ChosenMACs = append(s.isolation.ChosenMACs, m.nic.MAC)
	change(s.t, s.Network, s.lastID, m, m.nic)
	return m
}

func TestClusterPortsAreClosed(t *testing.T) {
	s := newSite(t)
	lan, service, routed, nat, unknown :=
		s.add("lan", "a"), s.add("lan", "a"), s.add("routed", "a"), s.add("nat", "a"), s.add("lan", "")
	chosen, chosenNAT := s.chooseMAC(s.add("lan", "")), s.chooseMAC(s.add("nat", "a"))
	other, laptop := s.machine(200), s.machine(201) // the other host has no rules, like a witness
	s.isolation.Groups, s.isolation.Hosts = nil, append(s.isolation.Hosts, parseAddrs(other.both()...)...)
	s.isolation.ClusterPorts = []runtime.Port{
		{Proto: unix.IPPROTO_TCP, Number: 7443}, {Proto: unix.IPPROTO_UDP, Number: 7946},
	}
	s.host.alsoHas(t, "wan", "198.51.100.1/24") // addresses that the host has not reported yet
	s.host.alsoHas(t, "wan", "2001:db8:3::1/64")
	s.host.alsoHas(t, "vzbr0", "fe80::77/64")
	s.apply()
	var all []probe
	add := func(why string, from, to testContainer, want bool, addresses ...string) {
		for _, a := range addresses {
			all = append(all, probe{why: why, from: from, to: to, network: "tcp", address: a, port: 7443, want: want},
				probe{why: why, from: from, to: to, network: "udp", address: a, port: 7946, want: want},
				probe{why: why, from: from, to: to, network: "udp", address: a, port: 9, want: true})
		}
	}
	own := []string{"10.77.0.1", "fd77::1", "192.0.2.1", "198.51.100.1", "2001:db8:3::1"}
	for why, m := range map[string]testContainer{"lan": lan, "routed": routed, "nat": nat, "a new container": unknown} {
		add(why, m, s.host, false, own...)
		add(why+" to a container", m, service, true, service.both()...)
	}
	add("a chosen MAC", chosen, s.host, false, append(own, "fe80::77%eth0")...)
	add("a chosen MAC through NAT", chosenNAT, other, false, other.both()...)
	add("link-local", lan, s.host, false, "fe80::77%eth0")
	add("to another host", lan, other, false, other.both()...)
	add("through NAT to another host", nat, other, false, other.both()...)
	add("through NAT to the outside", nat, s.outside, true, "192.0.2.2", "2001:db8:2::2")
	add("a laptop", laptop, s.host, true, "10.77.0.1", "fd77::1")
	add("a host", other, s.host, true, "10.77.0.1", "fd77::1")
	check(t, all...)
}

// publish forwards a TCP and a UDP port to port 80 of m. With a pool, clients outside of it keep their address.
func (s *site) publish(m testContainer, port uint16, keep bool) {
	for _, p := range m.nic.Addresses {
		for _, proto := range []byte{unix.IPPROTO_TCP, unix.IPPROTO_UDP} {
			f := runtime.Forward{Proto: proto, Port: port, To: netip.AddrPortFrom(p.Addr(), 80)}
			if keep {
				f.Link = p.Masked()
			}
			s.routes.Forwards = append(s.routes.Forwards, f)
		}
	}
}

// clients returns a TCP and a UDP probe for each address of a published port.
func clients(why string, from, to testContainer, port int, want bool, addresses ...string) (all []probe) {
	for _, a := range addresses {
		for _, network := range []string{"tcp", "udp"} {
			all = append(all, probe{
				why: why, from: from, to: to, network: network, address: a, port: port, listens: 80, want: want,
			})
		}
	}
	return all
}

func TestPublishedPortsFilterTheClient(t *testing.T) {
	s := newSite(t)
	web := s.add("lan", "a")
	id := s.lastID
	friend, stranger, nat, other := s.machine(200), s.machine(201), s.add("nat", "a"), s.machine(202)
	s.isolation.Hosts = append(s.isolation.Hosts, parseAddrs(other.both()...)...)
	rules := []runtime.FirewallRule{
		{Peer: netip.MustParsePrefix("10.77.1.200/32")}, {Peer: netip.MustParsePrefix("fd77::1:200/128")},
	}
	web.nic.Firewall = &runtime.Firewall{DenyIn: true, Rules: rules}
	for _, proto := range []byte{unix.IPPROTO_TCP, unix.IPPROTO_UDP} {
		web.nic.Firewall.Rules = append([]runtime.FirewallRule{{Hosts: true, Proto: proto, First: 80, Last: 80}},
			web.nic.Firewall.Rules...)
		f := runtime.PortFilter{
			Port:    runtime.Port{Proto: proto, Number: 8080},
			Clients: append(slices.Clone(rules), runtime.FirewallRule{Deny: true}),
		}
		for _, p := range web.nic.Addresses {
			f.To = append(f.To, netip.AddrPortFrom(p.Addr(), 80))
		}
		s.isolation.Filters = append(s.isolation.Filters, f)
	}
	change(t, s.Network, id, web, web.nic)
	s.publish(web, 8080, false)
	s.apply()
	host := []string{"10.77.0.1", "fd77::1"}
	viaOther := clients("NAT to another host", nat, other, 8080, false, other.both()...)
	for i := range viaOther {
		viaOther[i].listens = 0
	}
	check(t, slices.Concat(viaOther,
		clients("an allowed client", friend, web, 8080, true, host...),
		clients("another client", stranger, web, 8080, false, host...),
		clients("another client, directly", stranger, web, 80, false, web.both()...),
		clients("what another host has checked", other, web, 8080, true, host...),
		clients("what another host has checked, directly", other, web, 80, true, web.both()...),
		clients("NAT", nat, web, 8080, false, host...),
		clients("NAT, directly", nat, web, 80, false, web.both()...),
		clients("the host", s.host, web, 8080, false, "10.77.0.1", "127.0.0.1", "::1"),
		clients("the host, directly", s.host, web, 80, false, web.both()...))...)
}

func TestPublishedPortsReachOtherProjects(t *testing.T) {
	s := newSite(t)
	web, inner, routed, client, natClient :=
		s.add("lan", "a"), s.add("nat", "a"), s.add("routed", "a"), s.add("lan", "b"), s.add("nat", "b")
	s.publish(web, 8080, false)
	s.publish(inner, 8081, true)
	s.publish(routed, 8082, false)
	s.isolation.Pools = s.routes.Pools
	s.apply()
	var all []probe
	for port, to := range map[int]testContainer{8080: web, 8081: inner, 8082: routed} {
		all = slices.Concat(all, clients("another project", client, to, port, true, "10.77.0.1", "fd77::1"),
			clients("another project behind NAT", natClient, to, port, true, "10.77.0.1", "fd77::1"),
			clients("loopback", s.host, to, port, true, "127.0.0.1", "127.0.1.1", "::1"))
	}
	for at, client := range map[string]string{"192.0.2.1": "192.0.2.2", "2001:db8:2::1": "2001:db8:2::2"} {
		for _, p := range clients("the client's address", s.outside, inner, 8081, true, at) {
			p.seenAs = client
			all = append(all, p)
		}
	}
	check(t, all...)

	web.listen(t, ":80")
	c := s.host.connect(t, "127.0.0.1:8080", long)
	if c == nil || !echoes(c) {
		t.Fatal("the loopback address does not relay TCP replies")
	}
	var server net.PacketConn
	if err := InNamespace(web.pid,
		func() (err error) { server, err = net.ListenPacket("udp", ":80"); return err }); err != nil {
		t.Fatal(err)
	}
	defer server.Close()
	go func() {
		buf := make([]byte, 2)
		if _, from, err := server.ReadFrom(buf); err == nil {
			_, _ = server.WriteTo(buf, from)
		}
	}()
	if u, err := net.Dial("udp", "127.0.0.1:8080"); err != nil || !echoes(u) || u.Close() != nil {
		t.Errorf("the loopback address does not relay UDP replies: %v", err)
	}
	s.routes.Forwards = nil
	s.apply()
	if _, err := s.host.dial("127.0.0.1:8080", long); !errors.Is(err, unix.ECONNREFUSED) || echoes(c) {
		t.Errorf("an unpublished port still answers on the loopback address: %v", err)
	}
}

func loopbackUp(t *testing.T) {
	t.Helper()
	testenv.NeedRoot(t)
	lo, err := netlink.LinkByName("lo")
	if err == nil {
		err = netlink.LinkSetUp(lo)
	}
	if err != nil {
		t.Fatal(err)
	}
}

func TestOverlaysReachOnlyTheResolver(t *testing.T) {
	s := newSite(t)
	s.apply()
	closed, nat, lan := s.add("closed", "a"), s.add("nat", "a"), s.add("lan", "a")
	stranger := s.add("closed", "")
	s.apply()
	zone := func(client netip.Addr) *runtime.Zone {
		if slices.Contains(stranger.both(), client.String()) {
			return nil
		}
		return &runtime.Zone{Lookup: func(string) []netip.Addr { return parseAddrs("10.12.0.9") }}
	}
	resolvers := []string{runtime.Resolver(true).String(), runtime.Resolver(false).String()}
	for _, at := range resolvers {
		at = net.JoinHostPort(at, "53")
		var served sync.WaitGroup
		served.Go(func() { _ = nameserver.New(nameserver.Config{Zone: zone}).Serve(t.Context(), at) })
		t.Cleanup(served.Wait)
		for _, c := range []struct {
			from  testContainer
			name  string
			rcode int
		}{
			{closed, "web.", dns.RcodeSuccess},
			{nat, "web.", dns.RcodeSuccess},
			{closed, "example.org.", dns.RcodeRefused},
			{stranger, "web.", dns.RcodeRefused},
		} {
			for _, network := range []string{"udp", "tcp"} {
				var m *dns.Msg
				var err error
				for start := time.Now(); m == nil && time.Since(start) < long; time.Sleep(time.Millisecond) {
					err = InNamespace(c.from.pid, func() (err error) {
						m, _, err = (&dns.Client{Net: network}).Exchange(new(dns.Msg).SetQuestion(c.name, dns.TypeA),
							at)
						return err
					})
				}
				if m == nil || m.Rcode != c.rcode {
					t.Errorf("%s asked %s over %s for %s: %v, %v", c.from.addr(), at, network, c.name, m, err)
				}
			}
		}
	}
	s.host.nic.Addresses = []netip.Prefix{netip.MustParsePrefix("10.77.0.1/32"), netip.MustParsePrefix("fd77::1/128")}
	closed.routeVia(t, s.host, resolvers...)
	closed.routeVia(t, lan, resolvers...)
	check(t, slices.Concat(datagrams("another port of the resolver", closed, s.host, false, resolvers...),
		datagrams("the host", closed, s.host, false, s.host.both()...),
		datagrams("through the host", closed, lan, false, lan.both()...))...)
}
