package network

import (
	"errors"
	"fmt"
	"net"
	"net/netip"
	"slices"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/network/host/naming"
)

// Restored sockets send while the ports are closed. Their packets wait for address resolution, which the kernel repeats
// only once a second. So the container learns its former neighbours when its ports open, and no earlier, because its
// packets would then be lost.

// learned is an entry that a container has learned by address resolution.
type learned struct {
	Interface string
	Address   netip.Addr
	MAC       net.HardwareAddr
}

// maxNeighbours limits the time that the neighbours add to the downtime.
const maxNeighbours = 256

// readNeighbours returns the learned neighbours of the current network namespace, the most recently used first.
func readNeighbours() (all []learned, err error) {
	entries, err := netlink.NeighList(0, netlink.FAMILY_ALL)
	if err != nil && !errors.Is(err, netlink.ErrDumpInterrupted) {
		return nil, fmt.Errorf("cannot list the neighbours: %w", err)
	}
	entries = slices.DeleteFunc(entries, func(e netlink.Neigh) bool {
		return e.State&(unix.NUD_REACHABLE|unix.NUD_STALE|unix.NUD_DELAY|unix.NUD_PROBE) == 0
	})
	slices.SortFunc(entries, func(a, b netlink.Neigh) int { return int(a.Used) - int(b.Used) })
	names := map[int]string{}
	for _, e := range entries[:min(len(entries), maxNeighbours)] {
		if _, known := names[e.LinkIndex]; !known {
			if l, err := netlink.LinkByIndex(e.LinkIndex); err == nil {
				names[e.LinkIndex] = l.Attrs().Name
			}
		}
		if a, ok := netip.AddrFromSlice(e.IP); ok {
			all = append(all, learned{names[e.LinkIndex], a.Unmap(), e.HardwareAddr})
		}
	}
	return all, nil
}

// introduce sends a container a neighbour query on behalf of each of its neighbours.
func introduce(id int, nics []runtime.NIC, known []learned) (failed error) {
	for _, nic := range nics {
		mac, err := net.ParseMAC(nic.MAC)
		if err != nil {
			return err
		}
		var frames [][]byte
		for _, k := range known[:min(len(known), maxNeighbours)] {
			own := slices.IndexFunc(nic.Addresses,
				func(p netip.Prefix) bool { return p.Addr().BitLen() == k.Address.BitLen() })
			if own >= 0 && k.Interface == naming.Inside(nic) && len(k.MAC) == len(mac) {
				frames = append(frames, append(make([]byte, vnetHeader),
					neighbourQuery(k.MAC, mac, k.Address, nic.Addresses[own].Addr())...))
			}
		}
		failed = errors.Join(failed, replay(naming.Port(id, nic.Index), nic, frames))
	}
	return failed
}
