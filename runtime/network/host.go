package network

import (
	"errors"
	"fmt"
	"log/slog"
	"net/netip"
	"sync"
	"sync/atomic"

	"github.com/vishvananda/netlink"

	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/network/fence"
	"github.com/vzcluster/vzcluster/runtime/network/filter"
	"github.com/vzcluster/vzcluster/runtime/network/host/converge"
	"github.com/vzcluster/vzcluster/runtime/network/host/desired"
	"github.com/vzcluster/vzcluster/runtime/network/host/naming"
)

// host holds what the parts of a Network share.
type host struct {
	conf  Config
	log   *slog.Logger
	state *converge.Host

	rules    *filter.Rules
	steering *filter.Steering
	fence    *fence.Fence
	floating *floating
	tunnels  *heldTunnels
	reviewer *reviewer

	beforeConnect atomic.Pointer[func() error]
	known         sync.Map // CTID to the []learned of a restored container, until Open
}

func (h *host) config() desired.Config {
	c := desired.Config{Bridge: h.conf.Bridge, Uplink: h.conf.Uplink, Near: h.conf.Near, NAT: h.conf.NAT}
	c.Address, _ = netip.ParsePrefix(h.conf.Address) // it is empty or valid
	if !h.conf.Local.IsUnspecified() {
		c.Local = h.conf.Local.WithZone("")
	}
	return c
}

func (h *host) mayConnect() error {
	if f := h.beforeConnect.Load(); f != nil {
		return (*f)()
	}
	return nil
}

// segment returns the bridge of a segment, creating it if necessary.
func (h *host) segment(s runtime.Segment) (netlink.Link, error) {
	if err := h.state.Apply(desired.ID{Kind: desired.Segment, Segment: s}); err != nil {
		return nil, err
	}
	return h.bridge(s)
}

// bridge returns the existing bridge of a segment.
func (h *host) bridge(s runtime.Segment) (netlink.Link, error) {
	name := naming.Bridge(s, h.conf.Bridge)
	bridge, err := netlink.LinkByName(name)
	if errors.As(err, new(netlink.LinkNotFoundError)) && name == s.Bridge {
		return nil, fmt.Errorf("bridge %s: %w; create it on this host", name, err)
	}
	if err != nil {
		return nil, fmt.Errorf("bridge %s: %w", name, err)
	}
	if bridge.Type() != "bridge" {
		return nil, fmt.Errorf("interface %s is a %s, not a bridge", name, bridge.Type())
	}
	return bridge, nil
}

// uplink returns the interface on which a segment's frames arrive from other hosts, or "" if it is unknown.
func (h *host) uplink(s runtime.Segment) string { return naming.Uplink(s, h.conf.Uplink) }
