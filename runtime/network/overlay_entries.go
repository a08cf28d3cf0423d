package network

import (
	"errors"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"syscall"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/network/naming"
)

// overlayEntries holds the forwarding and neighbour entries that the kernel had for an overlay when they were read.
type overlayEntries struct {
	bridge, vxlan          *netlink.LinkAttrs
	forwarding, neighbours []netlink.Neigh
}

func readOverlayEntries(bridge, vxlan netlink.Link) (o overlayEntries, err error) {
	o.bridge = bridge.Attrs()
	o.vxlan = vxlan.Attrs()
	if o.forwarding, err = netlink.NeighList(o.vxlan.Index, unix.AF_BRIDGE); err == nil {
		o.neighbours, err = netlink.NeighList(o.bridge.Index, netlink.FAMILY_ALL)
	}
	return o, err
}

// entryKey identifies an entry together with its value.
type entryKey struct {
	link, vlan, state int
	self              bool
	mac               string
	ip                netip.Addr
}

func keyOf(e netlink.Neigh) entryKey {
	ip, _ := netip.AddrFromSlice(e.IP)
	return entryKey{e.LinkIndex, e.Vlan, e.State, e.Flags&netlink.NTF_SELF != 0, string(e.HardwareAddr), ip.Unmap()}
}

// entriesFor returns the entries that send a NIC's frames to its host and answer address resolution for it locally.
func (o overlayEntries) entriesFor(mac net.HardwareAddr, f runtime.RemoteNIC) []netlink.Neigh {
	all := []netlink.Neigh{{
		LinkIndex: o.vxlan.Index, Family: unix.AF_BRIDGE, State: netlink.NUD_PERMANENT, Flags: netlink.NTF_SELF,
		HardwareAddr: mac, IP: f.Host.AsSlice(),
	}, {
		LinkIndex: o.vxlan.Index, Family: unix.AF_BRIDGE, State: netlink.NUD_NOARP, Flags: netlink.NTF_MASTER,
		HardwareAddr: mac,
	}}
	for _, a := range f.Addresses {
		all = append(all,
			netlink.Neigh{LinkIndex: o.bridge.Index, State: netlink.NUD_PERMANENT, HardwareAddr: mac, IP: a.AsSlice()})
	}
	return all
}

// sync leaves the kernel with the entries of exactly the remote NICs. It writes only those that differ, because a
// migrated container misses frames until its turn comes.
func (o overlayEntries) sync(remote []runtime.RemoteNIC) error {
	present := map[entryKey]bool{}
	wanted := map[string]bool{}
	known := map[netip.Addr]bool{}
	for _, e := range slices.Concat(o.forwarding, o.neighbours) {
		present[keyOf(e)] = true
	}
	for _, f := range remote {
		for _, a := range f.Addresses {
			known[a] = true
		}
		port, err := find(naming.Port(f.ID, f.Index))
		if err != nil {
			continue
		}
		if port != nil && port.Attrs().MasterIndex == o.bridge.Index {
			continue // it has just migrated here, and the caller's state is stale
		}
		mac, err := net.ParseMAC(f.MAC)
		if err != nil {
			return err
		}
		wanted[string(mac)] = true
		for _, e := range o.entriesFor(mac, f) {
			if !present[keyOf(e)] {
				err = errors.Join(err, netlink.NeighSet(&e))
			}
		}
		if err != nil {
			return fmt.Errorf("cannot add an entry for %s on %s: %w", mac, f.Host, err)
		}
	}
	var failed []error
	remove := func(e netlink.Neigh) {
		if err := netlink.NeighDel(&e); err != nil && !errors.Is(err, syscall.ENOENT) {
			failed = append(failed, err)
		}
	}
	for _, e := range o.forwarding {
		if mac := e.HardwareAddr; !wanted[string(mac)] && !slices.Equal(mac, o.vxlan.HardwareAddr) && mac[0]&1 == 0 {
			remove(e)
		}
	}
	for _, e := range o.neighbours {
		if k := keyOf(e); k.ip.IsValid() && k.state == netlink.NUD_PERMANENT && !known[k.ip] {
			remove(e)
		}
	}
	return errors.Join(failed...)
}
