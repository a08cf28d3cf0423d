package network

import (
	"errors"
	"fmt"
	"io/fs"
	"net"
	"net/netip"
	"os"
	"slices"
	"syscall"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/network/naming"
)

// Routed NICs share a bridge on which the host is the router and the only neighbour, with the same MAC on every host.
// The host has a route to each of their addresses and proxies ARP and NDP for them on the LAN. The metric of such a
// route is the CTID. A route for the whole pool sends the addresses of other hosts' containers to the LAN.
const (
	// A port that is always up; without one, the bridge has no carrier and drops the frames to buffer.
	routerDummyPort = "vzrk0"
	poolMetric      = 1 << 30 // above all CTIDs
)

// router returns the bridge for routed NICs, creating it if necessary.
func (n *Network) router() (netlink.Link, error) {
	bridge, err := find(naming.Router)
	if err != nil {
		return nil, err
	}
	dummyPort, err := find(routerDummyPort)
	if err != nil {
		return bridge, err
	}
	if bridge != nil && dummyPort != nil && dummyPort.Attrs().MasterIndex == bridge.Attrs().Index {
		return bridge, nil
	}
	lan, err := netlink.LinkByName(n.conf.Bridge)
	if err != nil {
		return nil, fmt.Errorf("bridge %s: %w", n.conf.Bridge, err)
	}
	off := false
	attrs := netlink.NewLinkAttrs()
	attrs.Name = naming.Router
	attrs.MTU = lan.Attrs().MTU
	attrs.HardwareAddr = naming.RouterMAC()
	if err := netlink.LinkAdd(&netlink.Bridge{LinkAttrs: attrs, MulticastSnooping: &off}); err != nil &&
		!errors.Is(err, fs.ErrExist) {
		return nil, fmt.Errorf("cannot create bridge %s: %w", naming.Router, err)
	}
	if bridge, err = netlink.LinkByName(naming.Router); err != nil {
		return nil, err
	}
	if err := setForwardDelay(bridge.Attrs().Index, 0); err != nil {
		return nil, fmt.Errorf("cannot route to containers: %w", err)
	}
	if err := netlink.LinkSetUp(bridge); err != nil {
		return nil, fmt.Errorf("cannot route to containers: %w", err)
	}
	if err := n.enableRouting(); err != nil {
		return nil, fmt.Errorf("cannot route to containers: %w", err)
	}
	attrs = netlink.NewLinkAttrs()
	attrs.Name = routerDummyPort
	attrs.Flags = net.FlagUp
	if err := attach(bridge, &netlink.Veth{LinkAttrs: attrs, PeerName: "vzrk1"}); err != nil {
		return nil, err
	}
	peer, err := netlink.LinkByName("vzrk1")
	if err != nil {
		return nil, err
	}
	if err := netlink.LinkSetUp(peer); err != nil {
		return nil, err
	}
	return bridge, waitUp(naming.Router)
}

// enableRouting enables forwarding, and proxy ARP and NDP without delay.
func (n *Network) enableRouting() error {
	lan := n.conf.Bridge
	if err := errors.Join(n.enableForwarding(false), n.enableForwarding(true)); err != nil {
		return err
	}
	for _, s := range []struct{ key, value string }{
		{"ipv4/neigh/" + lan + "/proxy_delay", "0"},
		{"ipv6/conf/" + lan + "/proxy_ndp", "1"},
		{"ipv6/neigh/" + lan + "/proxy_delay", "0"},
	} {
		if err := os.WriteFile("/proc/sys/net/"+s.key, []byte(s.value),
			0); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return fmt.Errorf("cannot set net/%s: %w", s.key, err)
		}
	}
	return nil
}

// isolatePort isolates a port of the router bridge, so that it receives only frames for its MAC and none from other
// containers.
func isolatePort(port netlink.Link, mac net.HardwareAddr) error {
	err := errors.Join(disableFlooding(port), netlink.LinkSetIsolated(port, true), netlink.NeighSet(&netlink.Neigh{
		LinkIndex: port.Attrs().Index, Family: unix.AF_BRIDGE, State: netlink.NUD_NOARP, Flags: netlink.NTF_MASTER,
		HardwareAddr: mac,
	}))
	if err != nil {
		return fmt.Errorf("cannot set up port %s: %w", port.Attrs().Name, err)
	}
	return nil
}

// addRoutes routes the addresses of a container's routed NICs to it and announces them on the LAN.
func (n *Network) addRoutes(id int, nics []runtime.NIC) error {
	here := map[netip.Addr]bool{}
	for _, nic := range nics {
		if !nic.Segment.Routed {
			continue
		}
		if err := n.addNICRoutes(id, nic); err != nil {
			return fmt.Errorf("cannot route to container %d: %w", id, err)
		}
		for _, a := range nic.Addresses {
			here[a.Addr()] = true
		}
	}
	return n.removeRoutes(func(r netlink.Route, a netip.Addr) bool { return r.Priority == id && !here[a] })
}

func (n *Network) addNICRoutes(id int, nic runtime.NIC) error {
	bridge, err := n.router()
	if err != nil {
		return err
	}
	lan, err := netlink.LinkByName(n.conf.Bridge)
	if err != nil {
		return err
	}
	mac, err := net.ParseMAC(nic.MAC)
	if err != nil {
		return err
	}
	if _, err := n.fence.Claim(id, lan, nic.Addresses); err != nil {
		return err
	}
	for _, p := range nic.Addresses {
		a := p.Addr()
		single := ipNet(netip.PrefixFrom(a, a.BitLen()))
		err := netlink.NeighSet(&netlink.Neigh{
			LinkIndex: bridge.Attrs().Index, State: netlink.NUD_PERMANENT, HardwareAddr: mac, IP: a.AsSlice(),
		})
		if err == nil {
			err = netlink.RouteReplace(&netlink.Route{
				LinkIndex: bridge.Attrs().Index, Dst: single, Priority: id, Scope: netlink.SCOPE_LINK,
			})
		}
		if err == nil {
			err = netlink.NeighSet(proxied(lan, a))
		}
		if err != nil {
			return fmt.Errorf("address %s: %w", a, err)
		}
	}
	return n.announce(id, runtime.Segment{}, lan, lan.Attrs().HardwareAddr, nic.Addresses)
}

// proxied returns the proxy ARP or NDP entry for an address on the LAN.
func proxied(lan netlink.Link, a netip.Addr) *netlink.Neigh {
	family := unix.AF_INET
	if a.Is6() {
		family = unix.AF_INET6
	}
	return &netlink.Neigh{LinkIndex: lan.Attrs().Index, Family: family, Flags: netlink.NTF_PROXY, IP: a.AsSlice()}
}

// removeRoutes removes the selected routes to containers, so that their addresses are resolved on the LAN. It is
// idempotent.
func (n *Network) removeRoutes(which func(r netlink.Route, a netip.Addr) bool) error {
	routes, err := containerRoutes()
	var failed []error
	for _, r := range routes {
		if !which(r.Route, r.to) {
			continue
		}
		failed = append(failed, ignoreAbsent(netlink.RouteDel(&r.Route)))
		if slices.ContainsFunc(routes, func(o containerRoute) bool { return o.to == r.to && !which(o.Route, o.to) }) {
			continue // another container has the address now
		}
		failed = append(failed,
			ignoreAbsent(netlink.NeighDel(&netlink.Neigh{LinkIndex: r.LinkIndex, IP: r.to.AsSlice()})),
			n.removeProxy(r.to))
	}
	return errors.Join(append(failed, err)...)
}

// removeProxy stops answering for an address on the LAN but keeps its route. It is idempotent.
func (n *Network) removeProxy(a netip.Addr) error {
	lan, err := find(n.conf.Bridge)
	if lan == nil || err != nil {
		return err
	}
	return ignoreAbsent(netlink.NeighDel(proxied(lan, a)))
}

// containerRoute is a host route to a container's address. Its metric is the CTID.
type containerRoute struct {
	netlink.Route
	to netip.Addr
}

// containerRoutes lists the routes to all containers on this host.
func containerRoutes() ([]containerRoute, error) {
	bridge, err := find(naming.Router)
	if bridge == nil || err != nil {
		return nil, err
	}
	routes, err := netlink.RouteListFiltered(netlink.FAMILY_ALL, &netlink.Route{LinkIndex: bridge.Attrs().Index},
		netlink.RT_FILTER_OIF)
	if err != nil {
		return nil, fmt.Errorf("cannot read the routes to containers: %w", err)
	}
	var found []containerRoute
	for _, r := range routes {
		if r.Dst == nil {
			continue
		}
		if a, ok := netip.AddrFromSlice(r.Dst.IP); ok {
			found = append(found, containerRoute{r, a.Unmap()})
		}
	}
	return found, nil
}

func ignoreAbsent(err error) error {
	if errors.Is(err, syscall.ENOENT) || errors.Is(err, syscall.ESRCH) {
		return nil
	}
	return err
}

// routePoolsToLAN routes the pools of routed networks to the LAN, where other hosts answer for their containers.
func (n *Network) routePoolsToLAN(pools []netip.Prefix) error {
	lan, err := netlink.LinkByName(n.conf.Bridge)
	if err != nil {
		return err
	}
	routes, err := netlink.RouteListFiltered(netlink.FAMILY_ALL, &netlink.Route{LinkIndex: lan.Attrs().Index},
		netlink.RT_FILTER_OIF)
	if err != nil {
		return fmt.Errorf("cannot read the routes to routed networks: %w", err)
	}
	wanted := map[string]bool{}
	var failed []error
	for _, p := range pools {
		wanted[p.Masked().String()] = true
		err := netlink.RouteReplace(&netlink.Route{
			LinkIndex: lan.Attrs().Index, Dst: ipNet(p.Masked()), Priority: poolMetric, Scope: netlink.SCOPE_LINK,
		})
		if err != nil {
			failed = append(failed, fmt.Errorf("cannot route to %s: %w", p, err))
		}
	}
	for _, r := range routes {
		if r.Priority == poolMetric && r.Dst != nil && !wanted[r.Dst.String()] {
			if err := netlink.RouteDel(&r); err != nil && !errors.Is(err, syscall.ESRCH) {
				failed = append(failed, err)
			}
		}
	}
	return errors.Join(failed...)
}

// routeOut routes everything that a routed NIC sends to its host, regardless of the default route. It runs in the
// container's namespace.
func routeOut(h *netlink.Handle, link netlink.Link, nic runtime.NIC) error {
	table := 100 + nic.Index
	rules, err := h.RuleList(netlink.FAMILY_ALL)
	if err != nil {
		return fmt.Errorf("cannot list the routing rules: %w", err)
	}
	for _, r := range rules {
		if r.Table == table {
			if err := h.RuleDel(&r); err != nil {
				return fmt.Errorf("cannot remove a routing rule: %w", err)
			}
		}
	}
	for _, p := range nic.Addresses {
		a := p.Addr()
		gateway := runtime.Router(a.Is4())
		rule := netlink.NewRule()
		rule.Src = ipNet(netip.PrefixFrom(a, a.BitLen()))
		rule.Table = table
		rule.Priority = table
		everywhere := netip.PrefixFrom(netip.IPv6Unspecified(), 0)
		if a.Is4() {
			everywhere = netip.PrefixFrom(netip.IPv4Unspecified(), 0)
		}
		err := h.NeighSet(&netlink.Neigh{
			LinkIndex: link.Attrs().Index, State: netlink.NUD_PERMANENT, HardwareAddr: naming.RouterMAC(),
			IP: gateway.AsSlice(),
		})
		if err == nil {
			err = h.RouteReplace(&netlink.Route{
				LinkIndex: link.Attrs().Index, Dst: ipNet(everywhere), Gw: gateway.AsSlice(), Table: table,
				Flags: int(netlink.FLAG_ONLINK),
			})
		}
		if err == nil {
			err = h.RuleAdd(rule)
		}
		if err != nil {
			return fmt.Errorf("cannot route traffic from %s: %w", a, err)
		}
	}
	return nil
}

// releaseRoutes removes the routes to a routed NIC that has migrated away, although its port may still exist.
func (n *Network) releaseRoutes(nic runtime.NIC) {
	err := n.removeRoutes(func(_ netlink.Route, a netip.Addr) bool {
		return slices.ContainsFunc(nic.Addresses, func(p netip.Prefix) bool { return p.Addr() == a })
	})
	if err != nil {
		n.log.Warn("failed to remove the routes to a migrated container", "error", err)
	}
}
