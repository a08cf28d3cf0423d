package firewall

import (
	"errors"
	"net/netip"
	"slices"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"
)

// route is the host's way to another machine. The zero value means that it has none.
type route struct {
	link   string
	source netip.Addr
}

func routeTo(a netip.Addr) route {
	if !a.IsValid() {
		return route{}
	}
	found, _ := netlink.RouteGet(a.AsSlice()) // fails for an unreachable address
	if len(found) == 0 || found[0].Type != unix.RTN_UNICAST {
		return route{}
	}
	link, err := netlink.LinkByIndex(found[0].LinkIndex)
	source, hasSource := netip.AddrFromSlice(found[0].Src)
	if err != nil || !hasSource {
		return route{}
	}
	return route{link: link.Attrs().Name, source: source.Unmap()}
}

// hasHostRoute reports whether the main table routes one address to an interface, even if a routing rule overrides it.
func hasHostRoute(name string, a netip.Addr) bool {
	if routeTo(a).link == name {
		return true
	}
	link, err := netlink.LinkByName(name)
	if err != nil {
		return false
	}
	routes, _ := netlink.RouteList(link, netlink.FAMILY_ALL) // after an error, the network is reported as not probed
	return slices.ContainsFunc(routes, func(r netlink.Route) bool { return r.Dst.String() == single(a).String() })
}

// farAddress stands for the internet. It is reserved for documentation, so a firewall that bans it harms nobody.
func farAddress(v6 bool) netip.Addr {
	if v6 {
		return netip.MustParseAddr("2001:db8:7653::1")
	}
	return netip.MustParseAddr("198.51.100.76")
}

// neighbour returns another address in the subnet of an interface's address, or zero if there is none.
func neighbour(own netip.Prefix) netip.Addr {
	next := own.Addr().Next()
	if own.Contains(next.Next()) { // the last address is for broadcasts
		return next
	}
	if previous := own.Addr().Prev(); own.Contains(previous) {
		return previous
	}
	return netip.Addr{}
}

func (p *planner) readSubnets() error {
	all, err := netlink.AddrList(nil, netlink.FAMILY_ALL)
	if err != nil && !errors.Is(err, netlink.ErrDumpInterrupted) {
		return err
	}
	for _, a := range all {
		subnet, err := netip.ParsePrefix(a.IPNet.String())
		if err == nil && subnet.Addr().IsGlobalUnicast() {
			p.subnets = append(p.subnets, subnet)
		}
	}
	return nil
}

func (p *planner) subnetOf(own netip.Addr) (netip.Prefix, bool) {
	at := slices.IndexFunc(p.subnets, func(s netip.Prefix) bool { return s.Addr() == own })
	if at < 0 {
		return netip.Prefix{}, false
	}
	return p.subnets[at], true
}

// outside returns a machine outside of the cluster. On a host without a default route, it is a neighbour.
func (p *planner) outside(v6 bool) (netip.Addr, route) {
	candidates := []netip.Addr{farAddress(v6)}
	for _, subnet := range p.subnets {
		if subnet.Addr().Is6() == v6 {
			candidates = append(candidates, neighbour(subnet))
		}
	}
	for _, a := range candidates {
		if way := routeTo(a); way.source.IsGlobalUnicast() && !isPrivate(way.link) {
			return a, way
		}
	}
	return netip.Addr{}, route{}
}
