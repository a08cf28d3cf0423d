package wireguard

import (
	"net"
	"slices"

	"github.com/vishvananda/netlink"
	"golang.zx2c4.com/wireguard/wgctrl"

	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/network/host/drift"
)

// Object names the tunnel in a drift.Difference.
const Object = "WireGuard interface " + device

// Compare returns a difference unless the tunnel is as Configure leaves it.
func (t *Tunnel) Compare(mtu int, peers []runtime.WireGuardPeer) ([]drift.Difference, error) {
	t.mu.Lock()
	defer t.mu.Unlock()
	problem := drift.Missing
	_ = t.control(func(c *wgctrl.Client, link netlink.Link) error { // Configure reports the error
		problem = drift.Changed
		if t.hasKeys(c, peers) && t.isRouted(link, mtu) {
			problem = ""
		}
		return nil
	})
	if problem == "" {
		return nil, nil
	}
	configure := func() error { return t.Configure(mtu, peers) }
	return []drift.Difference{{Object: Object, Problem: problem, Apply: configure}}, nil
}

func (t *Tunnel) hasKeys(c *wgctrl.Client, peers []runtime.WireGuardPeer) bool {
	have, err := c.Device(device)
	if err != nil || have.ListenPort != t.Port {
		return false
	}
	key, err := t.privateKey()
	if err != nil || have.PrivateKey != key {
		return false
	}
	changes, _ := peerChanges(have.Peers, peers, t.Port) // the invalid key of another host is no fault of this one
	return len(changes) == 0
}

func (t *Tunnel) isRouted(link netlink.Link, mtu int) bool {
	if link.Attrs().Flags&net.FlagUp == 0 || link.Attrs().MTU != mtu+vxlanOverhead(t.Local) {
		return false
	}
	addresses, _ := netlink.AddrList(link, netlink.FAMILY_ALL)
	if len(addresses) != 1 || !addresses[0].IP.Equal(t.Local.AsSlice()) {
		return false
	}
	routes, _ := netlink.RouteList(link, netlink.FAMILY_ALL)
	return slices.ContainsFunc(routes, func(r netlink.Route) bool { return r.Dst == nil || r.Dst.IP.IsUnspecified() })
}
