package network

import (
	"errors"
	"fmt"
	"io/fs"
	"net"
	"net/netip"
	"slices"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/network/naming"
)

// resolverTable is the routing table for the replies of the DNS server.
//
// Containers in an overlay reach the DNS server of their host at runtime.Resolver. The address is a local route and
// belongs to no interface, so the host never chooses it as a source. Only its replies use resolverTable, which leads
// into the overlays: the pool of an overlay without NAT may overlap with a network that the host uses.
const resolverTable = 7653

// routeResolver gives the host the resolver addresses, and routes their replies to the pools of the overlays.
func (n *Network) routeResolver(pools map[int][]netip.Prefix) error {
	var failed []error
	wanted := map[string]bool{}
	for vni, prefixes := range pools {
		bridge, err := overlayBridge(vni)
		if err != nil {
			failed = append(failed, err)
			continue
		}
		for _, p := range prefixes {
			wanted[fmt.Sprint(bridge.Attrs().Index, p.Masked())] = true
			route := &netlink.Route{
				LinkIndex: bridge.Attrs().Index, Dst: ipNet(p.Masked()), Table: resolverTable,
				Scope: netlink.SCOPE_LINK,
			}
			if err := errors.Join(ownResolver(p.Addr().Is4()), netlink.RouteReplace(route)); err != nil {
				failed = append(failed, fmt.Errorf("cannot serve DNS in %s: %w", p, err))
			}
		}
	}
	routes, err := netlink.RouteListFiltered(netlink.FAMILY_ALL, &netlink.Route{Table: resolverTable},
		netlink.RT_FILTER_TABLE)
	for _, r := range routes {
		if !wanted[fmt.Sprint(r.LinkIndex, r.Dst)] {
			failed = append(failed, ignoreAbsent(netlink.RouteDel(&r)))
		}
	}
	return errors.Join(append(failed, err)...)
}

func resolverNet(v4 bool) *net.IPNet {
	a := runtime.Resolver(v4)
	return ipNet(netip.PrefixFrom(a, a.BitLen()))
}

// ownResolver makes a resolver address local. It is idempotent.
func ownResolver(v4 bool) error {
	const loopback = 1 // interface index
	rule := netlink.NewRule()
	rule.Src = resolverNet(v4)
	rule.Table = resolverTable
	rule.Priority = resolverTable
	if err := netlink.RuleAdd(rule); err != nil && !errors.Is(err, fs.ErrExist) {
		return err
	}
	return netlink.RouteReplace(&netlink.Route{
		LinkIndex: loopback, Dst: resolverNet(v4), Table: unix.RT_TABLE_LOCAL, Type: unix.RTN_LOCAL,
		Scope: netlink.SCOPE_HOST,
	})
}

// routeToResolver routes the resolver addresses through the first overlay NIC that has an address of their version. It
// runs in the container's namespace.
func routeToResolver(h *netlink.Handle, nics []runtime.NIC) error {
	for _, v4 := range []bool{true, false} {
		at := slices.IndexFunc(nics, func(nic runtime.NIC) bool {
			return nic.Segment.VNI != 0 &&
				slices.ContainsFunc(nic.Addresses, func(p netip.Prefix) bool { return p.Addr().Is4() == v4 })
		})
		if at < 0 {
			continue
		}
		link, err := h.LinkByName(naming.Inside(nics[at]))
		if err != nil {
			return err
		}
		err = h.NeighSet(&netlink.Neigh{
			LinkIndex: link.Attrs().Index, State: netlink.NUD_PERMANENT, HardwareAddr: naming.RouterMAC(),
			IP: runtime.Resolver(v4).AsSlice(),
		})
		if err == nil {
			err = h.RouteReplace(&netlink.Route{
				LinkIndex: link.Attrs().Index, Dst: resolverNet(v4), Scope: netlink.SCOPE_LINK,
			})
		}
		if err != nil {
			return fmt.Errorf("cannot route to the name server: %w", err)
		}
	}
	return nil
}
