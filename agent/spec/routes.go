package spec

import (
	"net"
	"net/netip"
	"slices"

	"github.com/vzcluster/vzcluster/agent/config"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/cluster/state"
	"github.com/vzcluster/vzcluster/runtime"
)

// Routes returns the routes, overlay peers, NAT rules and port forwards for the host with the configuration cfg.
func Routes(s *state.State, cfg config.Config) runtime.Routes { return routes(s, cfg, s.Containers()) }

// routes is Routes for a cluster that has only the given containers, apart from the ports of floating addresses.
func routes(s *state.State, cfg config.Config, containers []*cluster.Container) runtime.Routes {
	host := cfg.Name
	r := runtime.Routes{
		Overlays: map[int][]runtime.RemoteNIC{}, OverlayPools: map[int][]netip.Prefix{}, Pools: pools(s),
	}
	for _, n := range s.Networks() {
		r.Segments = append(r.Segments, Segment(n))
		if n.Kind == cluster.NetworkOverlay {
			r.Overlays[n.VNI] = []runtime.RemoteNIC{}
		}
		for _, pool := range n.Pools {
			p, err := netip.ParsePrefix(pool.Prefix)
			if err == nil && n.Kind == cluster.NetworkOverlay {
				r.OverlayPools[n.VNI] = append(r.OverlayPools[n.VNI], p)
			}
			switch {
			case err != nil:
			case n.Kind == cluster.NetworkRouted:
				r.Routed = append(r.Routed, p)
			case n.Kind == cluster.NetworkLAN || n.NAT:
				r.Exits = append(r.Exits, egress(n.VNI, p, pool))
			}
		}
	}
	// Both maps stay empty without overlays.
	others := map[string]netip.Addr{}
	listed := map[netip.Addr]bool{}
	for _, h := range s.Workers() {
		if len(r.Overlays) == 0 || h.Name == host {
			continue
		}
		if at, ok := hostAddress(s, h.Name); ok {
			others[h.Name] = at
			if !listed[at] {
				r.Hosts = append(r.Hosts, at)
				listed[at] = true
			}
		}
	}
	r.Encrypted, r.Peers = encryption(s, host)
	r.Self, r.Gateways = gateways(s, host, r.Exits)
	for _, c := range containers {
		r.Forwards = append(r.Forwards, forwardsTo(s, c, host)...)
		at, ok := others[c.Host]
		if !ok {
			continue
		}
		for _, n := range c.AllNICs() {
			network := s.Network(n.Network)
			if network == nil || network.Kind != cluster.NetworkOverlay {
				continue
			}
			r.Overlays[network.VNI] = append(r.Overlays[network.VNI], runtime.RemoteNIC{
				ID: c.ID, Index: n.Index, MAC: n.MAC, Addresses: addrs(n.Addresses), Host: at,
			})
		}
	}
	reserved := clusterPorts(s, cfg, true) // a host may have begun to use a port after it was published
	isReserved := func(f runtime.Forward) bool {
		return slices.Contains(reserved, runtime.Port{Proto: f.Proto, Number: f.Port})
	}
	r.Forwards = slices.DeleteFunc(r.Forwards, isReserved)
	addFloating(&r, s, isReserved)
	return r
}

// encryption returns the MTU of each encrypted overlay by VNI, and the WireGuard peers of host. Both are nil if no
// overlay is encrypted.
func encryption(s *state.State, host string) (overlays map[int]int, peers []runtime.WireGuardPeer) {
	if !s.Encrypts() {
		return nil, nil
	}
	overlays = map[int]int{}
	for _, n := range s.Networks() {
		if n.Encrypted {
			overlays[n.VNI] = n.MTU
		}
	}
	for _, h := range s.Workers() {
		if at, ok := hostAddress(s, h.Name); ok && h.Name != host && h.WireGuard.Key != "" {
			peers = append(peers, runtime.WireGuardPeer{Key: h.WireGuard.Key, Address: at})
		}
	}
	return overlays, peers
}

// egress returns the NAT configuration of a pool. The state has already validated the pool's addresses.
func egress(vni int, prefix netip.Prefix, pool cluster.AddressPool) runtime.Egress {
	e := runtime.Egress{VNI: vni, Pool: prefix}
	e.First, _ = netip.ParseAddr(pool.First)
	e.Last, _ = netip.ParseAddr(pool.Last)
	e.Gateway, _ = netip.ParseAddr(pool.Gateway)
	return e
}

// forwardsTo returns the port forwards from host to c.
func forwardsTo(s *state.State, c *cluster.Container, host string) (all []runtime.Forward) {
	if len(c.Ports) == 0 || c.InTrash() {
		return nil
	}
	for _, to := range forwardTargets(s, c) {
		link := linkBehind(s, c, host, to)
		for _, p := range cluster.SinglePorts(c.Ports...) {
			all = append(all, runtime.Forward{
				Proto: hostPort(p).Proto, Port: p.Host, To: netip.AddrPortFrom(to, p.Container), Link: link,
			})
		}
	}
	return all
}

// forwardTargets returns the first reachable IPv4 and IPv6 address of c, which it prefers outside of overlays. They do
// not depend on where c runs.
func forwardTargets(s *state.State, c *cluster.Container) []netip.Addr {
	var direct, inOverlays []netip.Addr
	for _, n := range c.AllNICs() {
		switch network := s.Network(n.Network); {
		case !network.AllowsPublishedPorts():
		case network.Kind == cluster.NetworkOverlay:
			inOverlays = append(inOverlays, addrs(n.Addresses)...)
		default:
			direct = append(direct, addrs(n.Addresses)...)
		}
	}
	return firstOfEachVersion(append(direct, inOverlays...))
}

func firstOfEachVersion(all []netip.Addr) (first []netip.Addr) {
	for _, a := range all {
		if !hasVersionOf(first, a) {
			first = append(first, a)
		}
	}
	return first
}

func hostAddress(s *state.State, name string) (netip.Addr, bool) {
	h := s.Host(name)
	if h == nil {
		return netip.Addr{}, false
	}
	host, _, err := net.SplitHostPort(h.Address)
	if err != nil {
		return netip.Addr{}, false
	}
	a, err := netip.ParseAddr(host)
	return a.Unmap(), err == nil
}

func addrs(cidrs []string) []netip.Addr {
	var out []netip.Addr
	for _, text := range cidrs {
		if p, err := netip.ParsePrefix(text); err == nil {
			out = append(out, p.Addr())
		}
	}
	return out
}
