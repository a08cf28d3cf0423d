package network

import (
	"errors"
	"fmt"
	"maps"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/vishvananda/netlink"

	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/network/drift"
	"github.com/vzcluster/vzcluster/runtime/network/naming"
	"github.com/vzcluster/vzcluster/runtime/network/wireguard"
)

// WireGuard returns what the agent needs to know about the host's tunnel.
func (n *Network) WireGuard() runtime.WireGuard { return hostTunnel{n.conf.Tunnel, n.underlayMTU} }

type hostTunnel struct {
	*wireguard.Tunnel
	underlayMTU func() int
}

func (t hostTunnel) OverlayMTU() int { return wireguard.OverlayMTU(t.Local, t.underlayMTU()) }

// encrypt gives the tunnel the other hosts as peers, or removes it if no overlay needs it.
func (n *Network) encrypt(r runtime.Routes) error {
	if len(r.Encrypted) > 0 {
		return n.conf.Tunnel.Configure(slices.Max(slices.Collect(maps.Values(r.Encrypted))), r.Peers)
	}
	if !n.conf.Tunnel.Exists() {
		return nil
	}
	n.overlayMu.Lock()
	defer n.overlayMu.Unlock()
	links, err := netlink.LinkList()
	links = slices.DeleteFunc(links, func(l netlink.Link) bool {
		return !strings.HasPrefix(l.Attrs().Name, vxlanPrefix) || !wireguard.Carries(l)
	})
	if err != nil || slices.ContainsFunc(links, carriesContainers) { // the caller's state is stale
		return err
	}
	for _, l := range links {
		err = errors.Join(err, netlink.LinkDel(l))
	}
	return errors.Join(err, n.conf.Tunnel.Remove())
}

// carriesContainers reports whether the bridge of a VXLAN interface has other ports.
func carriesContainers(vxlan netlink.Link) bool {
	ports, _ := os.ReadDir(filepath.Join("/sys/class/net", vxlan.Attrs().Name, "master/brif"))
	return len(ports) > 1
}

// dropOtherEncryption deletes the VXLAN interface that an earlier network with the same VNI has left, unless it fits s.
// It never takes the encryption from containers, because s may come from a stale state.
func (n *Network) dropOtherEncryption(s runtime.Segment) error {
	vxlan, err := find(n.uplink(s))
	if vxlan == nil {
		return err
	}
	rightMTU := !s.Encrypted || vxlan.Attrs().MTU == s.MTU
	if wireguard.Carries(vxlan) == s.Encrypted && rightMTU {
		return err
	}
	if !s.Encrypted && carriesContainers(vxlan) {
		return fmt.Errorf("containers still use VXLAN ID %d with encryption", s.VNI)
	}
	return netlink.LinkDel(vxlan)
}

// confine keeps this host from routing packets of an encrypted overlay to another host. The steering rules send those
// through the overlay. After a flush of the rules, they would cross the hosts' network in clear text.
func (n *Network) confine(r runtime.Routes) (err error) {
	n.routesMu.Lock()
	defer n.routesMu.Unlock()
	var hosts []netip.Addr
	for _, g := range r.Gateways {
		hosts = append(hosts, g.Addresses...)
	}
	want := map[string][]netip.Addr{}
	for vni := range r.Overlays {
		want[naming.Overlay(vni)] = nil
		if r.Overlay(vni).Encrypted {
			want[naming.Overlay(vni)] = hosts
		}
	}
	return drift.Apply(n.drops.Compare(want))
}
