package network

import (
	"errors"
	"net/netip"
	"time"

	"github.com/vishvananda/netlink"

	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/network/fence"
	"github.com/vzcluster/vzcluster/runtime/network/host/converge"
	"github.com/vzcluster/vzcluster/runtime/network/host/naming"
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
	return l.network.announceNIC(id, nic)
}

// Lease implements runtime.Leases.
func (l leases) Lease(expiry map[int]time.Duration) error {
	err := l.Fence.Lease(expiry)
	for id := range expiry {
		l.network.state.SetLeased(id, true)
	}
	return err
}

// Disconnect implements runtime.Leases.
func (l leases) Disconnect(id int) error {
	err := l.Fence.Disconnect(id) // first, because the lock may be taken
	c := l.network.state.Lock(id)
	defer c.Unlock()
	return errors.Join(err, c.Disconnect())
}

// Reconnect implements runtime.Leases.
func (l leases) Reconnect(id int) error {
	if !l.Disconnected(id) {
		return nil
	}
	c := l.network.state.Lock(id)
	defer c.Unlock()
	if err := l.Fence.Reconnect(id); err != nil || !c.Reachable() {
		return err
	}
	return c.Apply()
}

// Release implements runtime.Leases.
func (l leases) Release(id int) error {
	l.network.state.SetLeased(id, false)
	if !l.Disconnected(id) {
		return l.Fence.Release(id)
	}
	c := l.network.state.Lock(id)
	defer c.Unlock()
	if err := l.Fence.Release(id); err != nil || !c.Reachable() {
		return err
	}
	return c.Apply()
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
	routed, err := converge.Routed()
	for _, a := range routed[id] {
		addresses = append(addresses, netip.PrefixFrom(a, a.BitLen()))
	}
	return addresses, err
}
