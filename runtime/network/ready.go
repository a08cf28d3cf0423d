package network

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"strings"
	"time"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/sys/wait"
)

// probeTimeout is how long to wait for a reply to an address probe.
const probeTimeout = 300 * time.Millisecond

// resolved holds the states of a neighbour whose MAC is known.
const resolved = unix.NUD_REACHABLE | unix.NUD_STALE | unix.NUD_DELAY | unix.NUD_PROBE | unix.NUD_PERMANENT

// Ready implements runtime.Network. A reply from the container's own MAC is no conflict, because it still runs on the
// source.
func (t *transfer) Ready(ctx context.Context, nics []runtime.NIC) (string, error) {
	own, err := netlink.AddrList(nil, netlink.FAMILY_ALL)
	if err != nil {
		return "", fmt.Errorf("failed to list this host's addresses: %w", err)
	}
	for _, nic := range nics {
		bridge, err := t.segment(nic.Segment)
		if errors.As(err, &netlink.LinkNotFoundError{}) {
			return fmt.Sprintf("there is no %s", strings.SplitN(err.Error(), ":", 2)[0]), nil
		}
		if err != nil {
			return "", err
		}
		for _, a := range nic.Addresses {
			for _, o := range own {
				if o.IP.Equal(a.Addr().AsSlice()) {
					return fmt.Sprintf("it has the container's address %s itself", a.Addr()), nil
				}
			}
			if nic.Unfiltered { // the container itself may answer from any MAC
				continue
			}
			if mac := otherUser(ctx, bridge, a.Addr(), nic.MAC); mac != "" {
				return fmt.Sprintf("another machine on its network has the container's address %s (%s)", a.Addr(),
					mac), nil
			}
		}
	}
	return "", nil
}

// otherUser returns the MAC of a machine that answers for an address and is not own, or "".
func otherUser(ctx context.Context, bridge netlink.Link, a netip.Addr, own string) string {
	e := neighbour(ctx, bridge, a)
	isOther := func() bool { return e != nil && !strings.EqualFold(e.HardwareAddr.String(), own) }
	// The entry may remain from a container that had the address before.
	if isOther() && e.State&unix.NUD_PERMANENT == 0 {
		_ = netlink.NeighDel(e) // it may have expired
		e = neighbour(ctx, bridge, a)
	}
	if !isOther() {
		return ""
	}
	return e.HardwareAddr.String()
}

// neighbour resolves an address on the bridge and returns its entry. It returns nil if there is no reply or if this
// host has no address in that subnet.
func neighbour(ctx context.Context, bridge netlink.Link, a netip.Addr) *netlink.Neigh {
	routes, err := netlink.RouteGet(a.AsSlice())
	if err != nil || len(routes) == 0 {
		return nil
	}
	if routes[0].LinkIndex != bridge.Attrs().Index || routes[0].Gw != nil {
		return nil
	}
	conn, err := net.Dial("udp", netip.AddrPortFrom(a, 9).String())
	if err != nil {
		return nil
	}
	defer conn.Close()
	_, _ = conn.Write([]byte{0}) // a packet to the discard port makes the kernel resolve the MAC
	ctx, cancel := context.WithTimeout(ctx, probeTimeout)
	defer cancel()
	for {
		list, err := netlink.NeighList(bridge.Attrs().Index, netlink.FAMILY_ALL)
		if err != nil {
			return nil
		}
		for _, e := range list {
			if e.State&resolved != 0 && e.IP.Equal(a.AsSlice()) {
				return &e
			}
		}
		if wait.Sleep(ctx, 10*time.Millisecond) != nil {
			return nil
		}
	}
}
