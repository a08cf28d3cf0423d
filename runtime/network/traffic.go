package network

import (
	"errors"
	"fmt"

	"github.com/vishvananda/netlink"

	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/network/fence"
	"github.com/vzcluster/vzcluster/runtime/network/filter"
	"github.com/vzcluster/vzcluster/runtime/network/naming"
)

// Traffic implements runtime.Network.
func (n *Network) Traffic(id int) (runtime.Traffic, error) { return n.rules.Traffic(id) }

// Forget implements runtime.Network.
func (n *Network) Forget(id int) error {
	return errors.Join(n.standIns.End(id, nil), n.rules.Forget(id), n.rules.ForgetDrops(id))
}

// Drops implements runtime.Network.
func (n *Network) Drops() (map[int][]runtime.Drop, error) { return n.rules.Drops() }

// Shape implements runtime.Network. The same rates apply to each NIC of a container separately.
func (n *Network) Shape(id int, r runtime.Rates) (old runtime.Rates, err error) {
	for i, name := range naming.Ports(id) {
		port, err := find(name)
		if err != nil {
			return old, err
		}
		if port == nil {
			continue
		}
		was, err := n.shape(port, r)
		if i == 0 {
			old = was
		}
		if err != nil {
			return old, err
		}
	}
	return old, nil
}

func (n *Network) shape(port netlink.Link, r runtime.Rates) (old runtime.Rates, err error) {
	name := port.Attrs().Name
	if old, err = n.currentRates(port); err != nil || old == r {
		return old, err
	}
	if err := fence.LimitIn(port, r.In); err != nil {
		return old, fmt.Errorf("cannot limit the inbound rate of %s: %w", name, err)
	}
	if err := n.rules.LimitOut(name, r.Out); err != nil {
		return old, errors.Join(fmt.Errorf("cannot limit the outbound rate of %s: %w", name, err),
			fence.LimitIn(port, old.In))
	}
	return old, nil
}

// currentRates reads the rate limits of a port.
func (n *Network) currentRates(port netlink.Link) (r runtime.Rates, err error) {
	name := port.Attrs().Name
	if r.In, err = fence.RateIn(port); err != nil {
		return r, err
	}
	r.Out, err = n.rules.OutLimit(name)
	return r, err
}
