package spec

import (
	"maps"
	"net"
	"net/netip"
	"reflect"
	"slices"
	"strconv"

	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/agent/config"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/cluster/state"
	"github.com/vzcluster/vzcluster/runtime"
)

// Isolation returns whom containers may reach, for the host with the configuration cfg.
func Isolation(s *state.State, cfg config.Config) runtime.Isolation {
	return isolation(s, cfg, s.Containers())
}

// SameNetwork reports whether Isolation and Routes return for s what they return for an earlier state, which may be
// nil. Its cost does not depend on the number of containers that have not changed. It may report false although the
// results are equal.
func SameNetwork(earlier, s *state.State, cfg config.Config) bool {
	if earlier == nil || !s.SameTopology(earlier) {
		return false
	}
	var was, is []*cluster.Container
	for _, id := range s.ChangedContainers(earlier) {
		old := earlier.Container(id)
		now := s.Container(id)
		if old == nil || now == nil {
			return false
		}
		was = append(was, old)
		is = append(is, now)
	}
	if len(is) == 0 {
		return true
	}
	return reflect.DeepEqual(isolation(earlier, cfg, was), isolation(s, cfg, is)) &&
		reflect.DeepEqual(routes(earlier, cfg, was), routes(s, cfg, is))
}

// isolation is Isolation for a cluster that has only the given containers.
func isolation(s *state.State, cfg config.Config, containers []*cluster.Container) runtime.Isolation {
	i := runtime.Isolation{Hosts: hostAddresses(s), ClusterPorts: clusterPorts(s, cfg, !s.Policy().ContainerAPIAccess)}
	i.FirstMAC, i.LastMAC = cluster.MACRange()
	for _, n := range s.Networks() {
		if isClosed(n) {
			i.Closed = append(i.Closed, n.VNI)
		}
	}
	reserved := clusterPorts(s, cfg, true)
	separate := SeparatesProjects(s)
	members := map[string][]runtime.Member{}
	for _, c := range containers {
		var all []netip.Addr
		for _, n := range c.AllNICs() {
			if slices.Contains(c.FilterOff, n.Name) {
				i.Unfiltered = append(i.Unfiltered, runtime.Member{ID: c.ID, Index: n.Index})
			}
			m := runtime.Member{ID: c.ID, Index: n.Index, MAC: n.MAC}
			// Until a container starts, its address may still be that of the machine that it replaces.
			stopped := c.State == cluster.Stopped && c.Desired == cluster.WantStopped
			if cluster.ChosenMAC(n.MAC) != "" && !stopped && !c.InTrash() {
				i.ChosenMACs = append(i.ChosenMACs, n.MAC)
			}
			if !isClosed(s.Network(n.Network)) { // a closed overlay may reuse the addresses of other machines
				m.Addresses = addrs(n.Addresses)
			}
			all = append(all, m.Addresses...)
			if separate {
				project := cluster.ProjectName(c.Project)
				members[project] = append(members[project], m)
			}
		}
		i.Containers = append(i.Containers, all...)
		i.Filters = append(i.Filters, portFilters(s, c, all, reserved)...)
	}
	if separate {
		i.Pools = pools(s)
		i.Groups = groups(members, s.Policy().ProjectLinks)
	}
	return i
}

// SeparatesProjects reports whether some containers must be kept from others.
func SeparatesProjects(s *state.State) bool {
	return len(s.Projects()) > 1 && !s.Policy().ProjectLinks.ConnectAll()
}

func groups(members map[string][]runtime.Member, links cluster.ProjectLinks) (all []runtime.Group) {
	names := slices.Sorted(maps.Keys(members))
	for _, name := range names {
		g := runtime.Group{Name: name, Members: members[name]}
		for _, other := range names {
			switch {
			case links == "" || other == name:
			case links.Connect(name, other):
				g.Peers = append(g.Peers, other)
			case links.Leads(name, other):
				g.Reaches = append(g.Reaches, other)
			}
		}
		all = append(all, g)
	}
	return all
}

// isClosed reports whether n is an overlay without NAT.
func isClosed(n *cluster.Network) bool {
	return n != nil && n.Kind == cluster.NetworkOverlay && !n.NAT
}

// pools returns the ranges of containers' addresses, except those of closed overlays.
func pools(s *state.State) (all []runtime.AddressRange) {
	for _, n := range s.Networks() {
		for _, pool := range n.Pools {
			if e := egress(0, netip.Prefix{}, pool); e.First.IsValid() && e.Last.IsValid() && !isClosed(n) {
				all = append(all, runtime.AddressRange{First: e.First, Last: e.Last})
			}
		}
	}
	return all
}

// hostAddresses returns the addresses of all hosts in order. It omits those that a container has too, because the rules
// trust them.
func hostAddresses(s *state.State) (all []netip.Addr) {
	ipv6 := hasIPv6NAT(s)
	for _, h := range s.Hosts() {
		for _, endpoint := range h.Endpoints() {
			address, _, _ := net.SplitHostPort(endpoint)
			all = append(all, parseAddrs([]string{address})...)
		}
		all = append(all, parseAddrs(h.Addresses)...)
		if ipv6 {
			all = append(all, substituteAddress(h.Name))
		}
	}
	for _, n := range s.Networks() {
		for _, pool := range n.Pools {
			if n.NAT {
				all = append(all, parseAddrs([]string{pool.Gateway})...)
			}
		}
	}
	for _, f := range s.FloatingAddresses() {
		all = append(all, f.Reserved()...)
	}
	slices.SortFunc(all, netip.Addr.Compare)
	return slices.DeleteFunc(slices.Compact(all), func(a netip.Addr) bool { return s.ContainerAt(a) != nil })
}

func parseAddrs(texts []string) (all []netip.Addr) {
	for _, text := range texts {
		if a, err := netip.ParseAddr(text); err == nil {
			all = append(all, a.Unmap())
		}
	}
	return all
}

// clusterPorts returns the ports on which hosts talk to each other, with or without that of the API.
func clusterPorts(s *state.State, cfg config.Config, api bool) []runtime.Port {
	all := []runtime.Port{{Proto: unix.IPPROTO_UDP, Number: cluster.OverlayPort}}
	if s.Encrypts() {
		all = append(all, runtime.Port{Proto: unix.IPPROTO_UDP, Number: cluster.WireGuardPort})
	}
	add := func(proto byte, address string) {
		_, text, _ := net.SplitHostPort(address)
		number, _ := strconv.ParseUint(text, 10, 16)
		if p := (runtime.Port{Proto: proto, Number: uint16(number)}); number != 0 && !slices.Contains(all, p) {
			all = append(all, p)
		}
	}
	own := &cluster.Host{Address: cfg.Listen, Gossip: cfg.Gossip.Bind, TransferAddress: cfg.TransferAddress}
	for _, h := range append(s.Hosts(), own) {
		add(unix.IPPROTO_TCP, h.Gossip)
		add(unix.IPPROTO_UDP, h.Gossip)
		if api {
			add(unix.IPPROTO_TCP, h.Address)
			add(unix.IPPROTO_TCP, h.TransferAddress)
		}
	}
	return all
}

func hostPort(p cluster.PublishedPort) runtime.Port {
	if p.Proto == "udp" {
		return runtime.Port{Proto: unix.IPPROTO_UDP, Number: p.Host}
	}
	return runtime.Port{Proto: unix.IPPROTO_TCP, Number: p.Host}
}

// portFilters returns the filters for the published ports of c, which has the addresses at.
func portFilters(
	s *state.State, c *cluster.Container, at []netip.Addr, reserved []runtime.Port,
) (all []runtime.PortFilter) {
	if len(c.Ports) == 0 || c.InTrash() {
		return nil
	}
	firewall, _ := firewallOf(s, c) // the state has validated it
	for _, p := range cluster.SinglePorts(c.Ports...) {
		f := runtime.PortFilter{Port: hostPort(p), Clients: clientRules(firewall, p)}
		if f.Clients == nil {
			continue
		}
		if last := len(all) - 1; last >= 0 && slices.Equal(all[last].Clients, f.Clients) {
			f.Clients = all[last].Clients // a copy for each port of a range would take megabytes
		}
		if slices.Contains(reserved, f.Port) {
			f.Number = 0 // it is not forwarded, but the container's firewall still admits the hosts
		}
		for _, a := range at {
			f.To = append(f.To, netip.AddrPortFrom(a, p.Container))
		}
		all = append(all, f)
	}
	return all
}

// clientRules returns the rules that decide who may use a published port. It returns nil if the client's address does
// not matter.
func clientRules(f *runtime.Firewall, p cluster.PublishedPort) (rules []runtime.FirewallRule) {
	if f == nil {
		return nil
	}
	for _, r := range append(slices.Clone(f.Rules), runtime.FirewallRule{Deny: f.DenyIn}) {
		otherProtocol := r.Proto != 0 && r.Proto != hostPort(p).Proto
		inRange := r.First <= p.Container && p.Container <= r.Last
		otherPorts := r.Last != 0 && !inRange
		if r.Out || otherProtocol || otherPorts {
			continue
		}
		rules = append(rules, runtime.FirewallRule{Peer: r.Peer, Deny: r.Deny})
		if !r.Peer.IsValid() {
			break
		}
	}
	if len(rules) == 1 {
		return nil
	}
	return rules
}

// admitHosts lets the hosts reach each published port whose clients they filter themselves.
func admitHosts(f *runtime.Firewall, ports []cluster.PublishedPort) {
	var first []runtime.FirewallRule
	for _, entry := range ports {
		extends := false // adjacent ports of a range share a rule
		for _, p := range cluster.SinglePorts(entry) {
			filtered := clientRules(f, p) != nil
			if filtered && extends {
				first[len(first)-1].Last = p.Container
			} else if filtered {
				first = append(first, runtime.FirewallRule{
					Hosts: true, Proto: hostPort(p).Proto, First: p.Container, Last: p.Container,
				})
			}
			extends = filtered
		}
	}
	if first != nil {
		f.Rules = append(first, f.Rules...)
	}
}
