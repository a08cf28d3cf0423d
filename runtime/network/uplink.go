package network

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"syscall"
	"time"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/network/host/drift"
)

// How long Connect waits for a gateway before and after it moves the uplink.
const (
	gatewayBefore = 2 * time.Second
	gatewayAfter  = 5 * time.Second
)

// connector attaches the host to its LAN.
type connector struct {
	*host
	initial Config // before Connect
}

// Setup creates the bridge, moves the uplink into it and installs the nftables tables. It is idempotent and completes a
// setup that a crash interrupted.
func (co *connector) Setup(context.Context) error {
	if co.conf.Deferred {
		return nil
	}
	if _, err := co.setupBridge(); err != nil {
		return err
	}
	if err := co.state.Resume(); err != nil {
		return err
	}
	if err := co.rules.LimitConntrack(); err != nil {
		co.log.Warn("failed to limit the conntrack entries of containers; the kernel needs CONFIG_NFT_CONNLIMIT",
			"error", err)
	}
	return nil
}

// setupBridge returns nil for an administrator's bridge that has been removed.
func (co *connector) setupBridge() (netlink.Link, error) {
	if co.conf.Uplink != "" { // rules and sysfs do not know the alternative names that udev gives to a NIC
		if up, err := netlink.LinkByName(co.conf.Uplink); err == nil && up.Attrs().Name != co.conf.Uplink {
			co.conf.Uplink = up.Attrs().Name
		}
	}
	if err := co.state.Attach(co.config()); err != nil {
		return nil, fmt.Errorf("cannot set up bridge %s: %w", co.conf.Bridge, err)
	}
	return find(co.conf.Bridge)
}

// Connect is the first Setup of a host that enters a cluster. Before it changes anything, it passes to save what Undo
// needs. It fails if a gateway that answered through the uplink does not answer through the bridge. After an error or a
// crash, call Undo if save was called. Neither method may be called concurrently with others.
func (co *connector) Connect(ctx context.Context, at runtime.Attachment, save func(runtime.Rollback) error) error {
	r, err := co.rollback(at)
	if err != nil {
		return err
	}
	var answering []netip.Addr
	if up, err := netlink.LinkByName(r.Uplink); r.Uplink != "" && err == nil {
		routes, err := allRoutes()
		if err != nil {
			return fmt.Errorf("cannot list the routes: %w", err)
		}
		answering = slices.DeleteFunc(gateways(routes, up.Attrs().Index),
			func(a netip.Addr) bool { return !answers(ctx, up, a, gatewayBefore) })
	}
	if err := save(r); err != nil {
		return err
	}
	co.state.Detach()
	co.conf.Bridge = at.Bridge
	co.conf.Uplink = at.Uplink
	co.conf.Deferred = false
	bridge, err := co.setupBridge()
	if err != nil {
		return err
	}
	for _, a := range answering {
		if !answers(ctx, bridge, a, gatewayAfter) {
			return cmp.Or(ctx.Err(),
				fmt.Errorf("the gateway %s stopped answering when %s joined the bridge %s", a, at.Uplink, at.Bridge))
		}
	}
	if r.Uplink != "" { // it may have been down; without carrier, the caller's first connection reports the failure
		wait, cancel := context.WithTimeout(ctx, gatewayAfter)
		defer cancel()
		_ = poll(wait, "no carrier", func() bool {
			up, err := netlink.LinkByName(r.Uplink)
			return err != nil || up.Attrs().RawFlags&unix.IFF_RUNNING != 0
		})
	}
	return co.Setup(ctx)
}

// rollback describes what Connect is about to change.
func (co *connector) rollback(at runtime.Attachment) (runtime.Rollback, error) {
	bridge, err := find(at.Bridge)
	if err != nil {
		return runtime.Rollback{}, err
	}
	r := runtime.Rollback{Bridge: at.Bridge, NewBridge: bridge == nil}
	if address, invalid := netip.ParsePrefix(co.conf.Address); invalid == nil && bridge != nil {
		addrs, err := movableAddresses(bridge)
		if err != nil {
			return r, fmt.Errorf("cannot list the addresses of %s: %w", at.Bridge, err)
		}
		if !slices.ContainsFunc(addrs, func(a netlink.Addr) bool { return prefixOf(a.IPNet) == address }) {
			r.Address = address
		}
	}
	if at.Uplink == "" {
		return r, nil
	}
	up, err := netlink.LinkByName(at.Uplink)
	if err != nil {
		return r, fmt.Errorf("uplink %s: %w", at.Uplink, err)
	}
	if up.Attrs().MasterIndex != 0 {
		return r, nil
	}
	own, err := addressingOf(up)
	if err != nil {
		return r, fmt.Errorf("cannot read the configuration of %s: %w", at.Uplink, err)
	}
	r.Uplink = up.Attrs().Name
	for _, a := range own.addrs {
		r.Addresses = append(r.Addresses, prefixOf(a.IPNet))
	}
	for _, route := range own.routes {
		r.Routes = append(r.Routes, routeKey(route))
	}
	return r, nil
}

// routeKey identifies a route regardless of its interface.
func routeKey(r netlink.Route) string {
	return fmt.Sprintf("%s table %d metric %d", r.Dst, r.Table, r.Priority)
}

// Undo reverses a Connect from any of its steps, also that of another process. It can be repeated after a crash.
func (co *connector) Undo(r runtime.Rollback) error {
	co.state.Detach()
	co.conf.Bridge = co.initial.Bridge
	co.conf.Uplink = co.initial.Uplink
	co.conf.Deferred = co.initial.Deferred
	bridge, err := find(r.Bridge)
	if bridge == nil {
		return err
	}
	if r.Uplink != "" {
		if err := release(bridge, r); err != nil {
			return fmt.Errorf("cannot take %s out of the bridge %s: %w", r.Uplink, r.Bridge, err)
		}
	}
	if r.NewBridge {
		return netlink.LinkDel(bridge)
	}
	if r.Address.IsValid() {
		return addressing{addrs: []netlink.Addr{{IPNet: ipNet(r.Address)}}}.removeAddresses(bridge)
	}
	return nil
}

// release is the reverse of enslave. It also adds each address and route before it removes it.
func release(bridge netlink.Link, r runtime.Rollback) error {
	up, err := find(r.Uplink)
	if up == nil {
		return err
	}
	moved, err := addressingOf(bridge)
	if err != nil {
		return err
	}
	moved.addrs = slices.DeleteFunc(moved.addrs,
		func(a netlink.Addr) bool { return !slices.Contains(r.Addresses, prefixOf(a.IPNet)) })
	moved.routes = slices.DeleteFunc(moved.routes,
		func(route netlink.Route) bool { return !slices.Contains(r.Routes, routeKey(route)) })
	// After a failure, the remaining steps still give the host its best chance to be reachable.
	err = errors.Join(moved.addAddresses(up), moved.addRoutes(up))
	if up.Attrs().MasterIndex == bridge.Attrs().Index {
		err = errors.Join(err, netlink.LinkSetNoMaster(up))
	}
	return errors.Join(err, moved.removeAddresses(bridge))
}

// answers reports whether a neighbour's MAC is resolved on a link in time.
func answers(ctx context.Context, link netlink.Link, a netip.Addr, within time.Duration) bool {
	ctx, cancel := context.WithTimeout(ctx, within)
	defer cancel()
	name := link.Attrs().Name
	d := net.Dialer{Control: func(_, _ string, c syscall.RawConn) error {
		return c.Control(func(fd uintptr) { _ = unix.BindToDevice(int(fd), name) }) // on failure, the routes decide
	}}
	for ctx.Err() == nil {
		if conn, err := d.DialContext(ctx, "udp", netip.AddrPortFrom(a, 9).String()); err == nil {
			_, _ = conn.Write([]byte{0}) // a packet to the discard port makes the kernel resolve the MAC
			conn.Close()
		}
		list, _ := netlink.NeighList(link.Attrs().Index, netlink.FAMILY_ALL)
		if slices.ContainsFunc(list,
			func(e netlink.Neigh) bool { return e.State&resolved != 0 && e.IP.Equal(a.AsSlice()) }) {
			return true
		}
		time.Sleep(20 * time.Millisecond)
	}
	return false
}

// compareUplink implements converge.Hooks.
func compareUplink(uplink, bridge string) ([]drift.Difference, error) {
	up, err := find(uplink)
	if up == nil {
		return nil, err
	}
	master, err := find(bridge)
	if master == nil {
		return nil, err
	}
	addresses, err := movableAddresses(up)
	if errors.Is(err, netlink.ErrDumpInterrupted) { // an event follows
		err = nil
	}
	if len(addresses) == 0 {
		return nil, err
	}
	return []drift.Difference{{
		Object: "interface " + uplink, Problem: "has addresses that belong on " + bridge,
		Apply: func() error { return enslave(up, master) },
	}}, nil
}

// enslave moves the uplink's addresses and routes to the bridge. It adds each to the bridge before removing it from the
// uplink, so a crash loses none. The host may then be unreachable until Setup completes the work or Undo reverses it.
func enslave(up, bridge netlink.Link) error {
	own, err := addressingOf(up)
	if err != nil {
		return err
	}
	if err := netlink.LinkSetUp(bridge); err != nil {
		return err
	}
	if err := own.addAddresses(bridge); err != nil {
		return err
	}
	if err := netlink.LinkSetMaster(up, bridge); err != nil {
		return err
	}
	if err := netlink.LinkSetUp(up); err != nil {
		return err
	}
	if err := own.addRoutes(bridge); err != nil {
		return err
	}
	return own.removeAddresses(up)
}

// addressing holds the addresses of an interface, and the routes through it in all tables.
type addressing struct {
	index  int
	addrs  []netlink.Addr
	routes []netlink.Route
}

func allRoutes() ([]netlink.Route, error) {
	return netlink.RouteListFiltered(netlink.FAMILY_ALL, &netlink.Route{Table: unix.RT_TABLE_UNSPEC},
		netlink.RT_FILTER_TABLE)
}

// movableAddresses returns the addresses of a link, except those with link scope.
func movableAddresses(l netlink.Link) ([]netlink.Addr, error) {
	addrs, err := netlink.AddrList(l, netlink.FAMILY_ALL)
	return slices.DeleteFunc(addrs, func(a netlink.Addr) bool { return a.Scope == int(netlink.SCOPE_LINK) }), err
}

func addressingOf(l netlink.Link) (addressing, error) {
	addrs, err := movableAddresses(l)
	if err != nil {
		return addressing{}, err
	}
	index := l.Attrs().Index
	routes, err := allRoutes()
	routes = slices.DeleteFunc(routes, func(r netlink.Route) bool {
		hop := slices.ContainsFunc(r.MultiPath, func(h *netlink.NexthopInfo) bool { return h.LinkIndex == index })
		usesLink := r.LinkIndex == index || hop
		return !usesLink || r.Protocol == unix.RTPROT_KERNEL // the kernel creates those with the address
	})
	direct := func(r netlink.Route) int { return min(1, len(r.Gw)+len(r.MultiPath)) } // a gateway may need such a route
	slices.SortStableFunc(routes, func(a, b netlink.Route) int { return direct(a) - direct(b) })
	return addressing{index, addrs, routes}, err
}

func (s addressing) addAddresses(to netlink.Link) (failed error) {
	for _, a := range s.addrs {
		moved := &netlink.Addr{IPNet: a.IPNet, Peer: a.Peer, Broadcast: a.Broadcast, Scope: a.Scope}
		if a.IP.To4() == nil {
			moved.Flags = unix.IFA_F_NODAD // open connections use it
			if a.Flags&unix.IFA_F_PERMANENT == 0 {
				moved.ValidLft = a.ValidLft // router advertisements renew it
				moved.PreferedLft = a.PreferedLft
			}
		}
		if err := netlink.AddrReplace(to, moved); err != nil {
			failed = errors.Join(failed, fmt.Errorf("cannot move address %s: %w", a.IPNet, err))
		}
	}
	return failed
}

func (s addressing) addRoutes(to netlink.Link) (failed error) {
	for _, r := range s.routes {
		if r.Flags &= unix.RTNH_F_ONLINK; r.LinkIndex == s.index { // the other flags report a state
			r.LinkIndex = to.Attrs().Index
		}
		hops := r.MultiPath
		r.MultiPath = nil
		for _, h := range hops {
			hop := *h
			if hop.Flags &= unix.RTNH_F_ONLINK; hop.LinkIndex == s.index {
				hop.LinkIndex = to.Attrs().Index
			}
			r.MultiPath = append(r.MultiPath, &hop)
		}
		if err := netlink.RouteReplace(&r); err != nil {
			failed = errors.Join(failed, fmt.Errorf("cannot move route %s: %w", r, err))
		}
	}
	return failed
}

func (s addressing) removeAddresses(from netlink.Link) (failed error) {
	for _, a := range s.addrs {
		if err := netlink.AddrDel(from,
			&netlink.Addr{IPNet: a.IPNet, Peer: a.Peer}); err != nil && !errors.Is(err, syscall.EADDRNOTAVAIL) {
			failed = errors.Join(failed,
				fmt.Errorf("cannot remove address %s from %s: %w", a.IPNet, from.Attrs().Name, err))
		}
	}
	return failed
}
