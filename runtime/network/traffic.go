package network

import (
	"errors"
	"fmt"
	"strings"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime"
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
	if err := limitIn(port, r.In); err != nil {
		return old, fmt.Errorf("cannot limit the inbound rate of %s: %w", name, err)
	}
	if err := n.rules.LimitOut(name, r.Out); err != nil {
		return old, errors.Join(fmt.Errorf("cannot limit the outbound rate of %s: %w", name, err),
			limitIn(port, old.In))
	}
	return old, nil
}

// currentRates reads the rate limits of a port.
func (n *Network) currentRates(port netlink.Link) (r runtime.Rates, err error) {
	name := port.Attrs().Name
	queues, err := netlink.QdiscList(port)
	if err != nil {
		return r, fmt.Errorf("cannot read the rates of %s: %w", name, err)
	}
	for _, q := range queues {
		if tbf, ok := q.(*netlink.Tbf); ok {
			r.In = int64(tbf.Rate)
		}
	}
	r.Out, err = n.rules.OutLimit(name)
	return r, err
}

// burst returns the inbound burst size for a rate.
func burst(rate int64) int64 { return min(max(rate/4, filter.MinBurst), 1<<20) }

// limitIn limits the rate at which a container receives on a port. Zero means no limit.
func limitIn(port netlink.Link, rate int64) error {
	attrs := netlink.QdiscAttrs{
		LinkIndex: port.Attrs().Index, Handle: netlink.MakeHandle(1, 0), Parent: netlink.HANDLE_ROOT,
	}
	if rate == 0 {
		err := netlink.QdiscDel(&netlink.Tbf{QdiscAttrs: attrs})
		invalid := err != nil && strings.Contains(err.Error(), "invalid argument")
		if errors.Is(err, unix.ENOENT) || invalid { // there was no limit
			return nil
		}
		return err
	}
	size := burst(rate)
	return netlink.QdiscReplace(&netlink.Tbf{
		QdiscAttrs: attrs, Rate: uint64(rate), Limit: uint32(min(size+rate/4, 64<<20)),
		Buffer: netlink.Xmittime(uint64(rate), uint32(size)),
	})
}
