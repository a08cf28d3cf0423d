package desired

import (
	"cmp"
	"maps"
	"slices"

	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/network/host/naming"
	"github.com/vzcluster/vzcluster/runtime/network/host/object"
)

// The size of VXLAN per packet.
const vxlanOverIPv4, vxlanOverIPv6 = 50, 70

// addMainBridge leaves an administrator's bridge as it is, apart from the uplink and the address that are configured.
func (p *Part) addMainBridge(in *Inputs) {
	carriesOverlays := cmp.Or(in.Underlay, in.Bridge) == in.Bridge
	p.Containers = in.users(func(nic runtime.NIC) bool {
		if nic.Segment.VNI != 0 {
			return carriesOverlays
		}
		return cmp.Or(nic.Segment.Bridge, in.Bridge) == in.Bridge
	})

	if in.Owned.Bridge {
		main := bridge(in.Bridge, 0)
		main.MAC = in.Owned.MAC
		main.MinMTU = min(in.Owned.MTU, cmp.Or(in.MTUs[in.Uplink], in.Owned.MTU))
		p.Links = append(p.Links, main)
	} else {
		p.Needs = append(p.Needs, object.Need{Link: in.Bridge})
	}
	hasBridge := in.Owned.Bridge || in.MTUs[in.Bridge] != 0
	if in.Uplink != "" && hasBridge {
		p.Links = append(p.Links,
			object.Link{Name: in.Uplink, Role: object.Borrowed, Master: in.Bridge, Options: object.DefaultPort})
	}
	if uplink := cmp.Or(in.Uplink, in.Outer); uplink != "" {
		p.Needs = append(p.Needs, object.Need{Link: uplink, Carrier: true})
	}

	if in.Address.IsValid() && in.Owned.Bridge {
		p.addAddress(in.Bridge, in.Address)
	} else if in.Address.IsValid() {
		p.Add(object.Address{Link: in.Bridge, Prefix: in.Address})
	}
	for _, a := range in.Owned.Addresses {
		p.addAddress(in.Bridge, a)
	}
	for _, r := range in.Owned.Routes {
		r.Link = in.Bridge
		r.Fallback = true
		p.Add(r)
	}
}

// bridge returns a bridge without options: it forwards immediately, and floods multicast, because the LAN may have no
// querier.
func bridge(name string, mtu int) object.Link {
	return object.Link{Name: name, Device: object.Device{Type: object.Bridge}, MTU: mtu}
}

// segments returns the overlays of the cluster and the segments of this host's containers.
func (in *Inputs) segments() (all []runtime.Segment) {
	byBridge := map[string]runtime.Segment{}
	for _, c := range in.Containers {
		for _, nic := range c.NICs {
			byBridge[naming.Bridge(nic.Segment, in.Bridge)] = nic.Segment
		}
	}
	r := in.routes()
	overlays := slices.AppendSeq(slices.Collect(maps.Keys(r.Overlays)), maps.Keys(r.OverlayPools))
	for _, e := range r.Exits {
		overlays = append(overlays, e.VNI)
	}
	for _, vni := range overlays {
		if vni != 0 {
			byBridge[naming.Overlay(vni)] = r.Overlay(vni)
		}
	}
	for _, name := range slices.Sorted(maps.Keys(byBridge)) {
		all = append(all, byBridge[name])
	}
	return all
}

// IsLeftover reports whether a segment is known to belong to no network and no container any more.
func (in *Inputs) IsLeftover(s runtime.Segment) bool {
	if in.Routes == nil {
		return false
	}
	name := naming.Bridge(s, in.Bridge)
	sameBridge := func(other runtime.Segment) bool { return naming.Bridge(other, in.Bridge) == name }
	return !slices.ContainsFunc(in.Routes.Segments, sameBridge) && !slices.ContainsFunc(in.segments(), sameBridge)
}

// narrowest returns the interface with the lowest MTU. It ignores those that do not exist.
func (in *Inputs) narrowest(names ...string) (name string, mtu int) {
	mtu = 1500
	for _, candidate := range names {
		have, exists := in.MTUs[candidate]
		narrower := name == "" || have < mtu
		if exists && narrower {
			name = candidate
			mtu = have
		}
	}
	return name, mtu
}

// UnderlayMTU returns the MTU between the hosts.
func (in *Inputs) UnderlayMTU() int {
	_, mtu := in.narrowest(in.Uplink, in.Bridge, in.Underlay)
	return mtu
}

// PortMTU returns the MTU of a new NIC, or 0 for that of an administrator's bridge.
func (in *Inputs) PortMTU(s runtime.Segment) int {
	switch {
	case s.Encrypted:
		return s.MTU
	case s.VNI != 0:
		return in.UnderlayMTU() - vxlanOverIPv6
	case s.VLAN != 0:
		return in.MTUs[cmp.Or(in.Uplink, in.Bridge)]
	case s.Bridge != "":
		return 0
	}
	_, mtu := in.narrowest(in.Uplink, in.Bridge)
	return mtu
}

// largestMTU returns the largest MTU of the NICs on a bridge, and the containers that have it.
func (in *Inputs) largestMTU(bridge string) (largest int, ids []int) {
	byMTU := map[int][]int{}
	for id, c := range in.Containers {
		for _, nic := range c.NICs {
			if c.Plugged() && naming.Bridge(nic.Segment, in.Bridge) == bridge {
				mtu := c.MTUs[nic.Index]
				byMTU[mtu] = append(byMTU[mtu], id)
				largest = max(largest, mtu)
			}
		}
	}
	slices.Sort(byMTU[largest])
	return largest, slices.Compact(byMTU[largest])
}

// addSegment never lowers the MTU below that of a running container, whose peers would not learn of it.
func (p *Part) addSegment(in *Inputs) {
	s := p.Segment
	name := naming.Bridge(s, in.Bridge)
	p.Containers = in.users(func(nic runtime.NIC) bool { return naming.Bridge(nic.Segment, in.Bridge) == name })
	var need object.Need
	need.MTU, need.Containers = in.largestMTU(name)
	mtu := max(in.PortMTU(s), need.MTU)

	switch {
	case s.Routed: // the host reports a packet that is too large to its sender
		p.addRouter(in, mtu)
	case s.Encrypted: // the kernel fragments the packets of WireGuard
		p.addOverlay(in, s.MTU)
	case s.VNI != 0:
		p.addOverlay(in, mtu)
		need.Link, _ = in.narrowest(in.Uplink, cmp.Or(in.Underlay, in.Bridge))
		if in.Local.Is6() {
			need.MTU += vxlanOverIPv6
		} else {
			need.MTU += vxlanOverIPv4
		}
	case s.VLAN != 0:
		need.Link = cmp.Or(in.Uplink, in.Bridge)
		p.Links = append(p.Links, bridge(name, in.PortMTU(s)), object.Link{
			Name: naming.Uplink(s, ""), Device: object.Device{Type: object.VLAN, ID: s.VLAN, Parent: need.Link},
			Master: name, MTU: in.PortMTU(s), Options: object.DefaultPort,
		})
		p.Add(sysctl("1", "ipv6/conf", name, "disable_ipv6"))
	case name != in.Bridge:
		p.Needs = append(p.Needs, object.Need{Link: name})
		need.Link = name
	default:
		need.Link, _ = in.narrowest(in.Uplink, in.Bridge)
	}
	if need.Link != "" && len(need.Containers) > 0 {
		p.Needs = append(p.Needs, need)
	}
}

// addRouter adds the bridge of routed NICs. The host is their router and only neighbour, with the same MAC on every
// host, and answers for their addresses on the LAN without delay.
func (p *Part) addRouter(in *Inputs, mtu int) {
	router := bridge(naming.Router, mtu)
	router.MAC = object.MAC(naming.RouterMAC())
	// Without a port that is always up, the bridge has no carrier and drops the frames to buffer.
	veth := object.Device{Type: object.Veth}
	peer := object.Link{Name: "vzrk1", Device: veth, Role: object.Optional, MTU: mtu}
	port := object.Link{
		Name: naming.RouterPort, Device: veth, Peer: object.Peer{Name: peer.Name},
		Master: router.Name, MTU: mtu, Options: object.DefaultPort,
	}
	p.Links = append(p.Links, router, peer, port)
	p.Add(
		sysctl("0", "ipv4/neigh", in.Bridge, "proxy_delay"),
		sysctl("0", "ipv6/neigh", in.Bridge, "proxy_delay"),
		sysctl("1", "ipv6/conf", in.Bridge, "proxy_ndp"),
	)
}
