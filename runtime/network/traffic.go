package network

import (
	"errors"
	"fmt"
	"slices"

	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/network/fence"
	"github.com/vzcluster/vzcluster/runtime/network/host/converge"
	"github.com/vzcluster/vzcluster/runtime/network/host/naming"
)

// Traffic implements runtime.Network.
func (n *Network) Traffic(id int) (runtime.Traffic, error) { return n.rules.Traffic(id) }

// Forget implements runtime.Network.
func (n *Network) Forget(id int) error {
	return errors.Join(n.standIns.End(id, nil), n.rules.Forget(id), n.rules.ForgetDrops(id))
}

// Drops implements runtime.Network.
func (n *Network) Drops() (map[int][]runtime.Drop, error) { return n.rules.Drops() }

// Denials implements runtime.Network.
func (n *Network) Denials(id int, nics []runtime.NIC) (runtime.Denials, error) {
	return n.rules.Denials(id, nics)
}

// Shape implements runtime.Network. The same rates apply to each NIC of a container separately.
func (p *ports) Shape(id int, r runtime.Rates) (old runtime.Rates, err error) {
	c := p.state.Lock(id)
	defer c.Unlock()
	if c.Plugged() && c.Unknown {
		return r, p.checkRates(id, r)
	}
	if !c.Plugged() || len(c.NICs) == 0 {
		return old, nil
	}
	if old = c.NICs[0].Rates; old == r {
		return old, nil
	}
	if err := setRates(c, r); err != nil {
		return old, errors.Join(fmt.Errorf("cannot limit the rates of container %d: %w", id, err), setRates(c, old))
	}
	return old, nil
}

func setRates(c *converge.Container, r runtime.Rates) error {
	c.NICs = slices.Clone(c.NICs)
	for i, nic := range c.NICs {
		c.NICs[i].Rates = r
		port, err := find(naming.Port(c.ID(), nic.Index))
		if port != nil && r.In == 0 { // only the loop compares the queue of a port without a limit
			err = fence.LimitIn(port, 0)
		}
		if err != nil {
			return err
		}
	}
	return c.Apply()
}

// checkRates refuses other rates for a container whose NICs are not known, as in the first seconds after an upgrade.
func (p *ports) checkRates(id int, r runtime.Rates) error {
	port, err := find(naming.Port(id, 0))
	if port == nil {
		return err
	}
	var have runtime.Rates
	if have.In, err = fence.RateIn(port); err != nil {
		return err
	}
	if have.Out, err = p.rules.OutLimit(port.Attrs().Name); err != nil || have == r {
		return err
	}
	return fmt.Errorf("the agent has no record of the NICs of container %d; try again, or restart the container", id)
}
