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
)

// How long Connect waits for a gateway before and after it moves the uplink.
const (
	gatewayBefore = 2 * time.Second
	gatewayAfter  = 5 * time.Second
)

// Connect is the first Setup of a host that enters a cluster. If a step fails, or a gateway that answered through the
// uplink does not answer through the bridge, it restores the host's interfaces. So does undo. Neither may be called
// concurrently with other methods.
func (n *Network) Connect(ctx context.Context, at runtime.Attachment) (undo func() error, err error) {
	bridge, err := find(at.Bridge)
	if err != nil {
		return nil, err
	}
	var moving netlink.Link
	var answering []netip.Addr
	if at.Uplink != "" {
		up, err := netlink.LinkByName(at.Uplink)
		if err != nil {
			return nil, fmt.Errorf("uplink %s: %w", at.Uplink, err)
		}
		routes, err := allRoutes()
		if err != nil {
			return nil, fmt.Errorf("cannot list the routes: %w", err)
		}
		if up.Attrs().MasterIndex == 0 {
			moving = up
			answering = slices.DeleteFunc(gateways(routes, up.Attrs().Index), func(a netip.Addr) bool { return !answers(ctx, up, a, gatewayBefore) })
		}
	}
	restore, err := snapshot(moving, at.Bridge, bridge == nil)
	if err != nil {
		return nil, err
	}
	was := n.conf
	undo = func() error {
		n.conf = was
		if err := restore(); err != nil {
			return fmt.Errorf("failed to restore the network of this host; a reboot restores it: %w", err)
		}
		return nil
	}
	n.conf.Bridge, n.conf.Uplink, n.conf.Deferred = at.Bridge, at.Uplink, false
	bridge, err = n.setupBridge()
	for _, a := range answering {
		if err == nil && !answers(ctx, bridge, a, gatewayAfter) {
			err = cmp.Or(ctx.Err(), fmt.Errorf("the gateway %s stopped answering when %s joined the bridge %s", a, at.Uplink, at.Bridge))
		}
	}
	if err == nil {
		err = n.Setup(ctx)
	}
	if err == nil {
		return undo, nil
	}
	if failed := undo(); failed != nil {
		return nil, errors.Join(err, failed)
	}
	return nil, fmt.Errorf("%w; the host's network was restored", err)
}

// snapshot returns a function that takes the uplink, which may be nil, out of the bridge and gives it its present
// addresses and routes. It also deletes the bridge if that is new.
func snapshot(up netlink.Link, bridgeName string, isNew bool) (restore func() error, err error) {
	var before addressing
	if up != nil {
		if before, err = addressingOf(up); err != nil {
			return nil, fmt.Errorf("cannot read the configuration of %s: %w", up.Attrs().Name, err)
		}
	}
	return func() error {
		bridge, err := find(bridgeName)
		if bridge == nil {
			return err
		}
		if up != nil {
			err = errors.Join(before.addAddresses(up), netlink.LinkSetNoMaster(up), before.removeAddresses(bridge))
		}
		if isNew {
			err = errors.Join(err, netlink.LinkDel(bridge))
		}
		if up != nil {
			err = errors.Join(err, before.addRoutes(up))
		}
		return err
	}, nil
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
		if slices.ContainsFunc(list, func(e netlink.Neigh) bool { return e.State&resolved != 0 && e.IP.Equal(a.AsSlice()) }) {
			return true
		}
		time.Sleep(20 * time.Millisecond)
	}
	return false
}

// enslave moves the uplink's addresses and routes to the bridge. It adds each to the bridge before removing it from the
// uplink, so after a crash the host is still reachable or the next Setup completes the work.
func (n *Network) enslave(bridge netlink.Link) error {
	up, err := netlink.LinkByName(n.conf.Uplink)
	if err != nil {
		return err
	}
	if up.Attrs().MasterIndex != 0 && up.Attrs().MasterIndex != bridge.Attrs().Index {
		return errors.New("it belongs to another bridge or bond; set network.bridge to that, or remove the uplink from it")
	}
	own, err := addressingOf(up)
	if err != nil {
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
	return netlink.RouteListFiltered(netlink.FAMILY_ALL, &netlink.Route{Table: unix.RT_TABLE_UNSPEC}, netlink.RT_FILTER_TABLE)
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
		return r.LinkIndex != index && !hop || r.Protocol == unix.RTPROT_KERNEL // the kernel creates it with the address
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
				moved.ValidLft, moved.PreferedLft = a.ValidLft, a.PreferedLft // router advertisements renew it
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
		if err := netlink.AddrDel(from, &netlink.Addr{IPNet: a.IPNet, Peer: a.Peer}); err != nil && !errors.Is(err, syscall.EADDRNOTAVAIL) {
			failed = errors.Join(failed, fmt.Errorf("cannot remove address %s from %s: %w", a.IPNet, from.Attrs().Name, err))
		}
	}
	return failed
}
