package spec

import (
	"net"
	"net/netip"
	"slices"

	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/cluster/state"
)

// linkBehind returns the pool of an address of c if the answers to the clients outside of it pass host without source
// NAT. A routed container does not qualify, because its answers would bypass the host after a migration.
func linkBehind(s *state.State, c *cluster.Container, host string, a netip.Addr) netip.Prefix {
	n, pool := onlyWayOut(s, c, a)
	h := s.Host(host)
	if n == nil || h == nil {
		return netip.Prefix{}
	}
	passes := false
	switch n.Kind {
	case cluster.NetworkLAN:
		passes = slices.Contains(h.Addresses, pool.Gateway)
	case cluster.NetworkOverlay:
		passes = true
	}
	if !passes {
		return netip.Prefix{}
	}
	p, _ := netip.ParsePrefix(pool.Prefix)
	return p
}

// onlyWayOut returns the network and the pool of an address of c if c sends all answers to clients through the gateway
// of that pool. Otherwise the network is nil.
func onlyWayOut(s *state.State, c *cluster.Container, a netip.Addr) (way *cluster.Network, own cluster.AddressPool) {
	for _, nic := range c.AllNICs() {
		n := s.Network(nic.Network)
		if n == nil || nic.DHCP {
			return nil, own
		}
		addresses := addrs(nic.Addresses)
		mayReachClients := n.Kind != cluster.NetworkOverlay && !slices.Contains(addresses, a)
		if mayReachClients {
			return nil, own
		}
		for _, pool := range n.Pools {
			p, _ := netip.ParsePrefix(pool.Prefix)
			used := p.Addr().Is4() == a.Is4() && slices.ContainsFunc(addresses, p.Contains)
			hasDefaultRoute := used && way == nil && pool.Gateway != ""
			if !hasDefaultRoute {
				continue
			}
			if !p.Contains(a) {
				return nil, own
			}
			way = n
			own = pool
		}
	}
	return way, own
}

// ClientNotes tells the user if a change has published a port whose clients c cannot tell apart, or has made that true
// of its ports. old is nil for a new container.
func ClientNotes(s *state.State, old, c *cluster.Container) []string {
	note := hiddenClients(s, c)
	if note == "" {
		return nil
	}
	isNew := func(p cluster.PublishedPort) bool { return !slices.Contains(old.Ports, p) }
	known := old != nil && hiddenClients(s, old) == note && !slices.ContainsFunc(c.Ports, isNew)
	if known {
		return nil
	}
	return []string{note}
}

// hiddenClients says why c does not see the addresses of its clients through every host, or returns "".
func hiddenClients(s *state.State, c *cluster.Container) string {
	const effect = "behind its published ports, it sees a host's address instead of the client's address, "
	const advice = "; let clients connect to its own address, or put it only into an overlay with NAT"
	if len(c.Ports) == 0 {
		return ""
	}
	overlaysOnly := !c.DHCP // it may have no address yet
	for _, a := range forwardTargets(s, c) {
		n, _ := onlyWayOut(s, c, a)
		overlaysOnly = overlaysOnly && n != nil && n.Kind == cluster.NetworkOverlay
	}
	switch {
	case !overlaysOnly && len(c.NICs) > 0:
		return effect + "because its answers may leave through an interface that is in no overlay with NAT" + advice
	case !overlaysOnly:
		return effect + "because its network is no overlay with NAT" + advice
	}
	return ""
}

// PublishedAt returns the address that clients should use for the published ports of c: the floating address of one of
// its networks, or else the address of its host. It returns "" if there is none that leads to c.
func PublishedAt(s *state.State, c *cluster.Container) string {
	if len(c.Ports) == 0 || c.InTrash() {
		return ""
	}
	for _, f := range s.FloatingAddresses() {
		for _, n := range c.AllNICs() {
			i := slices.IndexFunc(f.Addresses, func(a netip.Addr) bool { return hasVersionOf(addrs(n.Addresses), a) })
			if i >= 0 && s.Network(n.Network) == s.Network(f.Network) {
				return f.Addresses[i].String()
			}
		}
	}
	h := s.Host(c.Host)
	if h == nil {
		return ""
	}
	host, _, _ := net.SplitHostPort(h.Address) // the state has validated it
	if a, err := netip.ParseAddr(host); err == nil && !hasVersionOf(forwardTargets(s, c), a) {
		return ""
	}
	return host
}

// hasVersionOf reports whether one of the addresses has the IP version of a.
func hasVersionOf(all []netip.Addr, a netip.Addr) bool {
	return slices.ContainsFunc(all, func(b netip.Addr) bool { return a.Is4() == b.Is4() })
}
