package network

import (
	"errors"
	"fmt"
	"net"
	"net/netip"
	"os"
	"slices"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime"
	keepnet "github.com/vzcluster/vzcluster/runtime/checkpoint/keep/network"
	"github.com/vzcluster/vzcluster/runtime/network/host/naming"
	"github.com/vzcluster/vzcluster/runtime/sys/osthread"
	"github.com/vzcluster/vzcluster/runtime/sys/proc"
)

// InNamespace runs f on a dedicated thread in the network namespace of a process.
func InNamespace(pid int, f func() error) error {
	ns, err := os.Open(fmt.Sprintf("/proc/%d/ns/net", pid))
	if err != nil {
		return fmt.Errorf("cannot open the network namespace of process %s: %w", proc.Guest(pid), err)
	}
	defer ns.Close()
	return osthread.Run(func() error {
		if err := unix.Setns(int(ns.Fd()), unix.CLONE_NEWNET); err != nil {
			return fmt.Errorf("cannot enter the network namespace of process %s: %w", proc.Guest(pid), err)
		}
		return f()
	})
}

// configure brings up loopback and the NICs in the current network namespace. A NIC that is already configured ends up
// with exactly the requested addresses.
func configure(nics []runtime.NIC) error { return configureSome(nics, nics) }

// configureSome is configure for some of a container's NICs.
func configureSome(some, nics []runtime.NIC) error {
	h, err := netlink.NewHandle(unix.NETLINK_ROUTE)
	if err != nil {
		return err
	}
	defer h.Close()
	lo, err := h.LinkByName("lo")
	if err != nil {
		return err
	}
	if err := h.LinkSetUp(lo); err != nil {
		return fmt.Errorf("cannot bring loopback up: %w", err)
	}
	for _, nic := range some {
		if err := configureNIC(h, nic); err != nil {
			return err
		}
	}
	return routeToResolver(h, nics)
}

func configureNIC(h *netlink.Handle, nic runtime.NIC) error {
	name := naming.Inside(nic)
	if err := keepnet.Tune(name, nic.Addresses); err != nil {
		return err
	}
	link, err := h.LinkByName(name)
	if err != nil {
		return fmt.Errorf("NIC %s: %w", name, err)
	}
	if err := setMAC(h, link, nic); err != nil {
		return fmt.Errorf("cannot set the MAC address of %s: %w", name, err)
	}
	if err := setAddresses(h, link, nic); err != nil {
		return err
	}
	if err := h.LinkSetUp(link); err != nil {
		return fmt.Errorf("cannot bring %s up: %w", name, err)
	}
	if err := routeSubnets(h, link, nic.Addresses); err != nil {
		return err
	}
	if nic.Segment.Routed {
		if err := routeOut(h, link, nic); err != nil {
			return err
		}
	}
	for _, gateway := range nic.Gateways {
		if err := defaultRoute(h, link, nic.Addresses, gateway); err != nil {
			return fmt.Errorf("cannot set the default route via %s: %w", gateway, err)
		}
	}
	return nil
}

// setMAC gives an interface the MAC address of nic.
func setMAC(h *netlink.Handle, link netlink.Link, nic runtime.NIC) error {
	mac, err := net.ParseMAC(nic.MAC)
	if err != nil || slices.Equal(mac, link.Attrs().HardwareAddr) {
		return err
	}
	// The guard admits only the link-local address of the new MAC, which the kernel derives when the link comes up.
	if runtime.HasIPv6(nic.Addresses) {
		if err := h.LinkSetDown(link); err != nil {
			return err
		}
	}
	return h.LinkSetHardwareAddr(link, mac)
}

// setAddresses gives an interface exactly the addresses of a NIC, apart from link-scoped ones and those that it may
// claim.
func setAddresses(h *netlink.Handle, link netlink.Link, nic runtime.NIC) error {
	wanted := nic.Addresses
	have, err := h.AddrList(link, netlink.FAMILY_ALL)
	if err != nil {
		return fmt.Errorf("cannot read the addresses of %s: %w", link.Attrs().Name, err)
	}
	for _, a := range have {
		if ip, _ := netip.AddrFromSlice(a.IP); a.Scope == int(netlink.SCOPE_LINK) || nic.MayClaim(ip.Unmap()) ||
			slices.ContainsFunc(wanted, func(p netip.Prefix) bool { return ipNet(p).String() == a.IPNet.String() }) {
			continue
		}
		// removing the primary address may have removed it
		if err := h.AddrDel(link, &a); err != nil && !errors.Is(err, unix.EADDRNOTAVAIL) {
			return fmt.Errorf("cannot remove address %s from %s: %w", a.IPNet, link.Attrs().Name, err)
		}
	}
	for _, p := range wanted {
		a := &netlink.Addr{IPNet: ipNet(p)}
		if p.Addr().Is6() {
			a.Flags = unix.IFA_F_NODAD // the address is ours, and detection would block it for a second
		}
		if err := h.AddrReplace(link, a); err != nil {
			return fmt.Errorf("cannot add address %s: %w", p, err)
		}
	}
	return nil
}

// routeSubnets adds the missing routes to the IPv4 subnets of an interface. The kernel adds one only together with a
// new address. A restored route ends with its source address, even if another address of its subnet stays.
func routeSubnets(h *netlink.Handle, link netlink.Link, addrs []netip.Prefix) error {
	for _, p := range addrs {
		if !p.Addr().Is4() || p.IsSingleIP() {
			continue
		}
		err := h.RouteAdd(&netlink.Route{
			LinkIndex: link.Attrs().Index, Dst: ipNet(p.Masked()), Src: p.Addr().AsSlice(),
			Scope: netlink.SCOPE_LINK, Protocol: unix.RTPROT_KERNEL,
		})
		if err != nil && !errors.Is(err, unix.EEXIST) {
			return fmt.Errorf("cannot add the route to %s: %w", p.Masked(), err)
		}
	}
	return nil
}

func defaultRoute(h *netlink.Handle, link netlink.Link, addrs []netip.Prefix, gateway netip.Addr) error {
	r := &netlink.Route{LinkIndex: link.Attrs().Index, Gw: gateway.AsSlice(), Flags: int(netlink.FLAG_ONLINK)}
	for _, p := range addrs {
		if p.Masked().Contains(gateway) {
			r.Flags = 0
		}
	}
	return h.RouteReplace(r)
}

func ipNet(p netip.Prefix) *net.IPNet {
	return &net.IPNet{IP: p.Addr().AsSlice(), Mask: net.CIDRMask(p.Bits(), p.Addr().BitLen())}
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

func resolverNet(v4 bool) *net.IPNet {
	a := runtime.Resolver(v4)
	return ipNet(netip.PrefixFrom(a, a.BitLen()))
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

// configureIfChanged configures the NICs inside the container unless they already got this configuration, which
// preserves changes that the container has made since. The hash of the configuration is stored in the alias of each
// port, so it survives an agent restart.
func configureIfChanged(id, pid int, nics []runtime.NIC) error {
	now := configHash(nics)
	var stale []netlink.Link
	var changed []runtime.NIC
	for _, nic := range nics {
		port, err := netlink.LinkByName(naming.Port(id, nic.Index))
		if err != nil {
			return err
		}
		if port.Attrs().Alias != now {
			stale = append(stale, port)
			changed = append(changed, nic)
		}
	}
	if len(stale) == 0 && len(nics) > 0 {
		return nil
	}
	err := InNamespace(pid, func() error { return configureSome(changed, nics) })
	if err != nil {
		now = "unknown" // partly configured
	}
	for _, port := range stale {
		err = errors.Join(err, netlink.LinkSetAlias(port, now))
	}
	return err
}
