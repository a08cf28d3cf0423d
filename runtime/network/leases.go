package network

import (
	"errors"
	"net"
	"net/netip"

	"github.com/vishvananda/netlink"

	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/network/drift"
	"github.com/vzcluster/vzcluster/runtime/network/fence"
	"github.com/vzcluster/vzcluster/runtime/network/naming"
)

// leases implements runtime.Leases.
type leases struct {
	*fence.Fence
	network *Network
}

// Leases returns the leases of the containers on this network.
func (n *Network) Leases() runtime.Leases { return leases{n.fence, n} }

// Announce implements runtime.Leases.
func (l leases) Announce(id int, nics []runtime.NIC) (err error) {
	for _, nic := range nics {
		err = errors.Join(err, l.announceIfOpen(id, nic))
	}
	return err
}

func (l leases) announceIfOpen(id int, nic runtime.NIC) error {
	port, err := find(naming.Port(id, nic.Index))
	if port == nil || port.Attrs().MasterIndex == 0 || nic.Unfiltered { // as in open
		return err
	}
	if nic.Segment.Routed {
		nic.Segment = runtime.Segment{}
		lan, err := l.network.segment(nic.Segment)
		if err != nil {
			return err
		}
		return l.network.announce(id, nic.Segment, lan, lan.Attrs().HardwareAddr, nic.Addresses)
	}
	mac, err := net.ParseMAC(nic.MAC)
	if err != nil {
		return err
	}
	bridge, err := l.network.segment(nic.Segment)
	if err != nil {
		return err
	}
	return l.network.announce(id, nic.Segment, bridge, mac, nic.Addresses)
}

// guard puts a port under the lease of its container, if that has one.
func (n *Network) guard(id int, port netlink.Link) error {
	return drift.Apply(n.fence.Compare([]fence.Container{{ID: id, Ports: []string{port.Attrs().Name}}}))
}

// fencedHost implements fence.Host for a network, whose bridge Connect may change.
type fencedHost struct{ conf *Config }

func (h fencedHost) Bridge() (netlink.Link, error) { return find(h.conf.Bridge) }

func (fencedHost) Ports(id int) (found []netlink.Link, err error) {
	for _, name := range append(naming.Ports(id), naming.StandIns(id)...) {
		port, failed := find(name)
		err = errors.Join(err, failed)
		if port != nil {
			found = append(found, port)
		}
	}
	return found, err
}

func (fencedHost) Proxied(id int) (addresses []netip.Prefix, err error) {
	routes, err := containerRoutes()
	for _, r := range routes {
		if r.Priority == id {
			addresses = append(addresses, netip.PrefixFrom(r.to, r.to.BitLen()))
		}
	}
	return addresses, err
}
