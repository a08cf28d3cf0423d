package converge

import (
	"cmp"
	"fmt"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/network/host/desired"
	"github.com/vzcluster/vzcluster/runtime/network/host/drift"
	"github.com/vzcluster/vzcluster/runtime/network/host/object"
	"github.com/vzcluster/vzcluster/runtime/network/kernel/rtnl"
)

// Attach sets up the main bridge. The first call since the boot decides whether the bridge is the agent's.
func (h *Host) Attach(conf desired.Config) error {
	view, err := rtnl.Open()
	if err != nil {
		return err
	}
	defer view.Close()
	owned := h.Inputs().Owned
	first := owned.Attachment != runtime.Attachment{Bridge: conf.Bridge, Uplink: conf.Uplink}
	if first {
		if owned, err = takeOver(view, conf); err != nil {
			return err
		}
	}
	configure := func(in *desired.Inputs) {
		owned.Forwarding = in.Owned.Forwarding
		in.Config = conf
		in.Owned = owned
	}
	if first {
		return h.Request(configure, desired.ID{Kind: desired.MainBridge})
	}
	h.restoreBridge(configure)
	return nil
}

// restoreBridge repairs what was changed while no agent ran. It does not fail, because the containers need their agent.
// The loop reports the repairs, and a lasting failure.
func (h *Host) restoreBridge(configure func(*desired.Inputs)) {
	id := desired.ID{Kind: desired.MainBridge}
	defer h.lock(id)()
	h.edit(configure)
	configured := object.Address{Link: h.Inputs().Bridge, Prefix: h.Inputs().Address}
	var repairs []drift.Outcome
	for _, o := range h.converge(id, forRequest) {
		if o.Err != nil {
			h.log.Warn("failed to restore the bridge", "object", o.Object, "error", o.Err)
		} else if o.Object != configured.String() { // it may be new in the configuration
			repairs = append(repairs, o)
		}
	}
	h.pending.add(func(s *scope) {
		s.include(id)
		s.repaired = append(s.repaired, repairs...)
	})
}

// Detach gives up the main bridge, and pauses the loop until the next Attach. It changes nothing in the kernel.
func (h *Host) Detach() {
	defer h.lock(desired.ID{Kind: desired.MainBridge})()
	h.edit(func(in *desired.Inputs) {
		in.Config = desired.Config{}
		in.Owned = desired.Owned{Forwarding: in.Owned.Forwarding}
	})
}

// takeOver gives a new bridge the uplink's MAC and MTU, so that the host's neighbours see no change.
func takeOver(view *rtnl.View, conf desired.Config) (desired.Owned, error) {
	owned := desired.Owned{
		Attachment: runtime.Attachment{Bridge: conf.Bridge, Uplink: conf.Uplink},
		Bridge:     true, MAC: rtnl.RandomMAC(), MTU: 1500,
	}
	if conf.Uplink != "" {
		uplink, err := view.Link(conf.Uplink)
		if uplink == nil {
			return owned, cmp.Or(err, fmt.Errorf("the uplink %s does not exist; check network.uplink", conf.Uplink))
		}
		if uplink.Master != "" && uplink.Master != conf.Bridge {
			return owned, fmt.Errorf("the uplink %s belongs to another bridge or bond; "+
				"set network.bridge to that, or remove the uplink from it", conf.Uplink)
		}
		owned.MAC = uplink.MAC
		owned.MTU = uplink.MTU
	}
	bridge, err := view.Link(conf.Bridge)
	if bridge == nil {
		return owned, err
	}
	if bridge.Type != object.Bridge {
		return owned, fmt.Errorf("an interface of that name exists and is a %s; remove it or choose another name",
			cmp.Or(bridge.Type, "device"))
	}

	// An agent without records may have created it. Then it has no options, and no port but ours.
	foreignPort := slices.ContainsFunc(outerPorts(conf.Bridge), func(port string) bool { return port != conf.Uplink })
	owned.Bridge = bridge.Options == 0 && !foreignPort
	owned.MAC = bridge.MAC
	owned.MTU = bridge.MTU
	if owned.Bridge && conf.Uplink != "" {
		return takeMoved(view, conf, owned)
	}
	return owned, netlink.LinkSetUp(&netlink.Device{LinkAttrs: netlink.LinkAttrs{Index: bridge.Index}})
}

// takeMoved takes what an agent without records has certainly moved to the bridge: the address that the cluster uses,
// and its default route.
func takeMoved(view *rtnl.View, conf desired.Config, owned desired.Owned) (desired.Owned, error) {
	addresses, routes, err := addressing(view, conf.Bridge, conf)
	for _, a := range addresses {
		if a.Addr() == conf.Local {
			isOther := func(r object.Route) bool { return r.To.Bits() != 0 || !a.Contains(r.Via) }
			return owned.Take([]netip.Prefix{a}, slices.DeleteFunc(routes, isOther)), nil
		}
	}
	return owned, err
}

// addressing returns the permanent addresses and routes that the host has configured on an interface.
func addressing(
	view *rtnl.View, link string, conf desired.Config,
) (addresses []netip.Prefix, routes []object.Route, err error) {
	for _, kind := range []object.Kind{object.Addresses, object.Routes} {
		listing, err := view.List(object.List{Kind: kind, Link: link})
		if listing == nil {
			return nil, nil, err
		}
		for _, entry := range listing.All {
			switch e := entry.(type) {
			case object.Address:
				// A single address may be a floating one, of the cluster or of a program such as keepalived.
				mayFloat := e.Prefix.IsSingleIP() && e.Prefix.Addr() != conf.Local
				if !mayFloat && e.Prefix != conf.Address {
					addresses = append(addresses, e.Prefix)
				}
			case object.Route:
				configured := slices.Contains([]int{unix.RTPROT_BOOT, unix.RTPROT_STATIC, unix.RTPROT_DHCP}, e.Protocol)
				if configured && e.Link == link && e.Metric != desired.PoolMetric {
					routes = append(routes, e)
				}
			}
		}
	}
	return addresses, routes, nil
}

// uplink moves the uplink's addresses and routes to the bridge, also when a network manager has put them back. It
// first records those with which the uplink joins the bridge.
func (c *comparison) uplink() ([]drift.Difference, error) {
	if c.want.Kind != desired.MainBridge || c.in.Uplink == "" {
		return nil, nil
	}
	found, err := c.CompareUplink(c.in.Uplink, c.in.Bridge)
	for i, move := range found {
		found[i].Apply = func() error {
			addresses, routes, err := addressing(c.view, c.in.Uplink, c.in.Config)
			if err != nil {
				return err
			}
			if c.in.Owned.Bridge && !linkHas(c.in.Uplink, "master") {
				c.host.edit(func(in *desired.Inputs) { in.Owned = in.Owned.Take(addresses, routes) })
			}
			return move.Apply()
		}
	}
	return found, err
}

func portsOf(bridge string) (names []string) {
	ports, _ := os.ReadDir(filepath.Join(linkDir, bridge, "brif")) // a missing bridge has none
	for _, port := range ports {
		names = append(names, port.Name())
	}
	return names
}

// outerPorts returns the ports of a bridge that are not ours.
func outerPorts(bridge string) []string {
	return slices.DeleteFunc(portsOf(bridge), func(port string) bool { return strings.HasPrefix(port, "vz") })
}
