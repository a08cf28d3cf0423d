package network

import (
	"errors"
	"fmt"
	"math"
	"net"

	"github.com/vishvananda/netlink"
	"github.com/vishvananda/netns"
	"golang.org/x/sys/unix"
)

// LastResort gives every destination a route during a restore. A connected socket outlasts the route to its peer, as
// after a change of the subnet, but it can be connected again only with a route.
type LastResort struct {
	handle *netlink.Handle
	added  []netlink.Route
}

// AddLastResort adds routes of the lowest priority to the network namespace of a process. They lead to the loopback
// interface, so the caller must call Remove before the container runs.
func AddLastResort(pid int) (*LastResort, error) {
	ns, err := netns.GetFromPid(pid)
	if err != nil {
		return nil, fmt.Errorf("failed to open the restored network namespace: %w", err)
	}
	defer ns.Close()
	l := new(LastResort)
	if l.handle, err = netlink.NewHandleAt(ns, unix.NETLINK_ROUTE); err != nil {
		return nil, fmt.Errorf("failed to enter the restored network namespace: %w", err)
	}
	for _, route := range []netlink.Route{
		{Dst: &net.IPNet{IP: net.IPv4zero, Mask: net.CIDRMask(0, 32)}, Table: unix.RT_TABLE_DEFAULT},
		// IPv6 turns any other route through the loopback interface into one that rejects.
		{Dst: &net.IPNet{IP: net.IPv6zero, Mask: net.CIDRMask(0, 128)}, Type: unix.RTN_LOCAL},
	} {
		route.LinkIndex = loopback().Attrs().Index
		route.Priority = math.MaxInt32
		if l.handle.RouteAdd(&route) == nil { // IPv6 may be off, and few restores need the route
			l.added = append(l.added, route)
		}
	}
	return l, nil
}

// Remove deletes the routes (idempotent). L may be nil.
func (l *LastResort) Remove() error {
	if l == nil || l.handle == nil {
		return nil
	}
	var err error
	for _, route := range l.added {
		err = errors.Join(err, l.handle.RouteDel(&route))
	}
	l.handle.Close()
	l.handle = nil
	if err != nil {
		return fmt.Errorf("failed to delete the temporary routes of the restore: %w", err)
	}
	return nil
}
