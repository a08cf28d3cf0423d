package desired

import (
	"iter"
	"maps"
	"net/netip"
	"slices"

	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/network/host/naming"
	"github.com/vzcluster/vzcluster/runtime/network/host/object"
)

// PoolMetric is the metric of the route that sends a routed pool to the LAN, where other hosts answer for their
// containers. It is above all CTIDs, which are the metrics of the routes to this host's containers.
const PoolMetric = 1 << 30

// resolverTable is the routing table for the replies of the DNS server.
//
// Containers in an overlay reach the DNS server of their host at runtime.Resolver. The address is a local route and
// belongs to no interface, so the host never chooses it as a source. Only its replies use resolverTable, which leads
// into the overlays without NAT: their pools may overlap with a network that the host uses.
const resolverTable = 7653

// route returns a route with the kernel's default metric. systemd-networkd removes foreign routes and rules unless
// their protocol is "kernel".
func route(to netip.Prefix, link string, table int) object.Route {
	r := object.Route{To: to.Masked(), Link: link, Table: table, Protocol: object.ProtocolKernel}
	if to.Addr().Is6() {
		r.Metric = 1024
	}
	return r
}

func (p *Part) addRouting(in *Inputs) {
	if in.Routes == nil {
		return
	}
	p.Containers = in.users(func(nic runtime.NIC) bool { return nic.Segment.Routed || nic.Segment.VNI != 0 })
	p.Owned = []object.List{
		{Kind: object.Routes, Link: in.Bridge, Table: object.MainTable, Metric: PoolMetric},
		{Kind: object.Routes, Table: resolverTable},
	}
	for _, pool := range in.Routes.Routed {
		toLAN := route(pool, in.Bridge, object.MainTable)
		toLAN.Metric = PoolMetric
		p.Add(toLAN)
	}

	for _, vni := range slices.Sorted(maps.Keys(in.Routes.OverlayPools)) {
		for _, pool := range in.Routes.OverlayPools[vni] {
			p.addResolver(in.Routes, vni, pool)
		}
	}

	// The bridge of a deleted overlay stays while it has other ports, but the host is no longer its gateway.
	segments := in.segments()
	for _, name := range in.Overlays {
		if !slices.ContainsFunc(segments, func(s runtime.Segment) bool { return naming.Overlay(s.VNI) == name }) {
			p.Owned = append(p.Owned, object.List{Kind: object.Addresses, Link: name})
		}
	}
}

// addResolver makes the DNS server reachable from a pool of an overlay.
func (p *Part) addResolver(r *runtime.Routes, vni int, pool netip.Prefix) {
	address := single(runtime.Resolver(pool.Addr().Is4()))
	local := route(address, "lo", object.LocalTable)
	local.Local = true
	p.addOnce(local)

	// With NAT, the main table has the pool. Any routing rule doubles the lookups for each forwarded packet.
	if slices.ContainsFunc(gatewaysOf(r, vni), pool.Overlaps) {
		return
	}
	rule := object.Rule{From: address, Priority: resolverTable, Table: resolverTable, Protocol: object.ProtocolKernel}
	p.addOnce(rule)
	p.Add(route(pool, naming.Overlay(vni), resolverTable))
}

func (p *Part) addOnce(e object.Entry) {
	if !slices.Contains(p.Entries, e) {
		p.Add(e)
	}
}

// ForwardingSysctl returns the switch that turns forwarding on for all interfaces.
func ForwardingSysctl(v6 bool) object.Sysctl {
	if v6 {
		return sysctl("1", "ipv6/conf/all/forwarding")
	}
	return sysctl("1", "ipv4/ip_forward")
}

// RoutedBridges returns the bridges from which the host must forward the packets of an IP version.
func (in *Inputs) RoutedBridges(v6 bool) (all []string) {
	for _, e := range in.routes().Exits {
		translated := e.VNI != 0 || in.NAT
		if translated && e.Pool.Addr().Is6() == v6 {
			all = append(all, naming.Bridge(runtime.Segment{VNI: e.VNI}, in.Bridge))
		}
	}
	if len(in.users(func(nic runtime.NIC) bool { return nic.Segment.Routed })) > 0 {
		all = append(all, naming.Router)
	}
	if len(all) > 0 || in.publishes(v6) {
		all = append(all, in.Bridge)
	}
	return all
}

// Destinations yields the addresses of an open container to which the host routes packets, each with its bridge.
func (in *Inputs) Destinations(id int) iter.Seq2[netip.Addr, string] {
	return func(yield func(netip.Addr, string) bool) {
		c := in.Containers[id]
		if c.Stage != Open || c.Left {
			return
		}
		for _, nic := range c.NICs {
			for _, a := range nic.Addresses {
				translates := func(e runtime.Egress) bool {
					return e.VNI != 0 && e.VNI == nic.Segment.VNI && e.Pool.Contains(a.Addr())
				}
				routed := nic.Segment.Routed || slices.ContainsFunc(in.routes().Exits, translates)
				if routed && !yield(a.Addr(), naming.Bridge(nic.Segment, in.Bridge)) {
					return
				}
			}
		}
	}
}

func (in *Inputs) publishes(v6 bool) bool {
	return slices.ContainsFunc(in.routes().Forwards, func(f runtime.Forward) bool { return f.To.Addr().Is6() == v6 })
}

func (p *Part) addForwarding(in *Inputs) {
	r := in.routes()
	published := map[netip.Addr]bool{}
	for _, f := range r.Forwards {
		published[f.To.Addr()] = true
	}
	p.Containers = in.users(func(nic runtime.NIC) bool {
		translated := in.NAT
		if nic.Segment.VNI != 0 {
			translated = len(gatewaysOf(r, nic.Segment.VNI)) > 0
		}
		isPublished := slices.ContainsFunc(nic.Addresses, func(a netip.Prefix) bool { return published[a.Addr()] })
		return nic.Segment.Routed || translated || isPublished
	})

	for _, v6 := range []bool{false, true} {
		links := in.RoutedBridges(v6)
		if len(links) == 0 {
			continue
		}
		conf := "ipv4/conf"
		if v6 {
			conf = "ipv6/conf"
			for _, name := range in.Owned.Advertised { // or forwarding would remove the default routes learned there
				p.Add(sysctl("2", conf, name, "accept_ra"))
			}
		}
		p.Add(ForwardingSysctl(v6))
		if in.Underlay != "" && !v6 { // IPv6 forwards regardless of the interface
			links = append(links, in.Underlay)
		}
		for _, name := range links {
			p.addOnce(sysctl("1", conf, name, "forwarding"))
		}
		if in.publishes(v6) {
			p.Add(withoutBridgeNetfilter(v6))
		}
	}
}

// withoutBridgeNetfilter keeps DNAT out of the bridge, which never sends a frame back out of the port that it came
// from. The bridge would also track flows on their way to the holder of a floating address.
func withoutBridgeNetfilter(v6 bool) object.Sysctl {
	if v6 {
		return sysctl("0", "bridge/bridge-nf-call-ip6tables")
	}
	return sysctl("0", "bridge/bridge-nf-call-iptables")
}

// addFloating names no containers, because the address moves to another host if this one cannot hold it.
func (p *Part) addFloating(in *Inputs) {
	address := func(g Gate) object.Address {
		return object.Address{Link: g.Link, Prefix: single(g.Address), Deprecated: g.Address.Is6()}
	}
	gates := in.Gates
	if in.Routes != nil {
		gates = nil
		p.Gates = &gates
	}
	for _, f := range in.routes().Floating {
		for _, a := range f.Reserved {
			p.addOnce(withoutBridgeNetfilter(a.Is6()))
			if lan, found := in.Subnets[a]; found {
				gates = append(gates, Gate{lan, a})
			}
			gates = append(gates, Gate{naming.Overlay(f.VNI), a}) // for the containers that connect to the address
		}
	}

	for _, g := range gates {
		if in.Raised[g.Address] && in.Subnets[g.Address] == g.Link {
			p.Add(address(g))
		}
	}
	for _, g := range in.Gates {
		raised, known := in.Raised[g.Address]
		lowered := known && !raised
		if lowered || !slices.Contains(gates, g) {
			p.Unwanted = append(p.Unwanted, address(g))
		}
	}
}
