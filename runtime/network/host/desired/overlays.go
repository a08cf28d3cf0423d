package desired

import (
	"fmt"
	"net/netip"
	"slices"

	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/network/host/naming"
	"github.com/vzcluster/vzcluster/runtime/network/host/object"
)

// addOverlay adds the bridge of an overlay and its VXLAN interface. That port neither floods nor learns; addRemoteNICs
// has its entries.
func (p *Part) addOverlay(in *Inputs, mtu int) {
	s := p.Segment
	encrypted := in.users(func(nic runtime.NIC) bool { return nic.Segment.VNI == s.VNI && nic.Segment.Encrypted })
	if !s.Encrypted && len(encrypted) > 0 { // the routes are stale
		p.Conflict = fmt.Errorf("containers still use VXLAN ID %d with encryption", s.VNI)
	}
	overlay := bridge(naming.Overlay(s.VNI), mtu)
	vxlan := object.Link{
		Name: naming.Uplink(s, ""), Master: overlay.Name, MTU: mtu, Options: object.SuppressNeighbours,
		Device: object.Device{
			Type: object.VXLAN, ID: s.VNI, Local: in.Local, Port: naming.VXLANPort, Encrypted: s.Encrypted,
		},
	}
	if in.Underlay != "" && in.Underlay != in.Bridge {
		p.Needs = append(p.Needs, object.Need{Link: in.Underlay, Carrier: true})
	}

	// Every host is the gateway of its own containers, with the same address and MAC.
	r := in.routes()
	gateways := gatewaysOf(r, s.VNI)
	pools := slices.Concat(r.OverlayPools[s.VNI], gateways)
	if len(pools) > 0 {
		overlay.MAC = object.MAC(naming.RouterMAC())
	}
	if len(gateways) > 0 { // a bridge takes the frames for the MAC of a port as its own
		vxlan.MAC = object.ParseMAC(r.Self.MAC)
	}
	p.Links = append(p.Links, overlay, vxlan)
	if in.Routes == nil {
		return
	}

	if runtime.HasIPv6(pools) {
		// The host needs its link-local address at once, to resolve the neighbours that it answers.
		p.Add(sysctl("0", "ipv6/conf", overlay.Name, "accept_dad"))
		p.Add(sysctl("0", "ipv6/conf", overlay.Name, "disable_ipv6"))
	} else {
		p.Add(sysctl("1", "ipv6/conf", overlay.Name, "disable_ipv6"))
	}
	p.Owned = append(p.Owned, object.List{Kind: object.Addresses, Link: overlay.Name})
	for _, gateway := range gateways {
		p.addAddress(overlay.Name, gateway)
	}

	// The steering rules send packets for other hosts through the overlay. After a flush of the rules, those of an
	// encrypted one would cross the hosts' network in clear text.
	var hosts []netip.Addr
	if s.Encrypted {
		for _, g := range r.Gateways {
			hosts = append(hosts, g.Addresses...)
		}
	}
	p.Drops = map[string][]netip.Addr{overlay.Name: hosts}
}

// gatewaysOf returns the addresses that each host has in an overlay with NAT.
func gatewaysOf(r *runtime.Routes, vni int) (all []netip.Prefix) {
	for _, e := range r.Exits {
		if e.VNI == vni {
			all = append(all, netip.PrefixFrom(e.Gateway, e.Pool.Bits()))
		}
	}
	return all
}

// addRemoteNICs adds the entries that send a NIC's frames to its host, and answer address resolution for it locally.
func (p *Part) addRemoteNICs(in *Inputs) {
	vni := p.Segment.VNI
	overlay := naming.Overlay(vni)
	vxlan := naming.Uplink(p.Segment, "")
	p.Containers = in.users(func(nic runtime.NIC) bool { return nic.Segment.VNI == vni })
	p.Owned = []object.List{
		{Kind: object.TunnelEntries, Link: vxlan},
		{Kind: object.BridgeEntries, Link: vxlan},
		{Kind: object.Neighbours, Link: overlay},
	}

	r := in.routes()
	remote := slices.Clip(r.Overlays[vni])
	if r.Self.MAC != "" && len(gatewaysOf(r, vni)) > 0 { // with NAT, the hosts are in the overlay too
		for _, g := range r.Gateways {
			remote = append(remote, runtime.RemoteNIC{MAC: g.MAC, Host: g.Endpoint})
		}
	}
	for _, nic := range remote {
		mac := object.ParseMAC(nic.MAC)
		entries := []object.Entry{
			object.TunnelEntry{Link: vxlan, MAC: mac, Host: nic.Host},
			object.BridgeEntry{Port: vxlan, MAC: mac, Sticky: true}, // or a guest without a source filter could move it
		}
		for _, a := range nic.Addresses {
			entries = append(entries, object.Neighbour{Link: overlay, Address: a, MAC: mac})
		}
		if c := in.Containers[nic.ID]; c != nil && c.Stage == Open { // it has just arrived, and the routes are stale
			p.Tolerated = append(p.Tolerated, entries...)
		} else {
			p.Add(entries...)
		}
	}
}

// IsRemote reports whether the routes have a container on another host.
func (in *Inputs) IsRemote(id int) bool {
	for _, remote := range in.routes().Overlays {
		if slices.ContainsFunc(remote, func(nic runtime.RemoteNIC) bool { return nic.ID == id }) {
			return true
		}
	}
	return false
}

func (p *Part) addEncryption(in *Inputs) {
	p.Containers = in.users(func(nic runtime.NIC) bool { return nic.Segment.Encrypted })
	if in.Routes == nil {
		return
	}
	tunnel := Tunnel{Peers: in.Routes.Peers}
	for _, mtu := range in.Routes.Encrypted {
		tunnel.MTU = max(tunnel.MTU, mtu)
	}
	if stale := tunnel.MTU == 0 && len(p.Containers) > 0; !stale {
		p.Tunnel = &tunnel
	}
}
