package desired

import (
	"cmp"
	"net/netip"
	"slices"

	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/network/fence"
	"github.com/vzcluster/vzcluster/runtime/network/host/naming"
	"github.com/vzcluster/vzcluster/runtime/network/host/object"
)

// routedPort holds the options of a port that receives only the frames for its MAC, and none from other containers.
const routedPort = object.Isolated | object.SuppressNeighbours

// addContainer removes everything for a container that the inputs do not have.
func (p *Part) addContainer(in *Inputs) {
	id := p.Container
	c := cmp.Or(in.Containers[id], &Container{})
	p.Containers = []int{id}
	if !c.Unknown {
		p.PortRules = &c.NICs
	}

	filters := fence.Container{ID: id}
	for index, port := range naming.Ports(id) {
		at := slices.IndexFunc(c.NICs, func(nic runtime.NIC) bool { return nic.Index == index })
		mayExist := at >= 0 || c.Unknown
		if mayExist && c.Plugged() {
			filters.Ports = append(filters.Ports, port)
		}
		if mayExist && c.StandIn {
			filters.StandIns = append(filters.StandIns, naming.StandIn(port))
		}
		switch {
		case !mayExist || !c.Plugged():
			p.Links = append(p.Links, object.Link{Name: port, Role: object.Removed})
		case at >= 0:
			p.addPort(in, c, c.NICs[at])
			filters.RateIn = c.NICs[at].Rates.In
		case c.Stage == Held:
			p.Links = append(p.Links, object.Link{Name: port, Role: object.Optional, NoARP: true})
		}

		if !mayExist || !c.StandIn {
			p.Links = append(p.Links, object.Link{Name: naming.StandIn(port), Role: object.Removed})
		} else if c.Served {
			p.addStandIn(in, c, c.NICs[at])
		}
	}
	if c.Reachable() {
		filters.Proxied = c.RoutedAddresses()
		p.addRoutes(in, c)
	}
	p.removeRoutes(in, c)
	p.Filters = []fence.Container{filters}
}

func (p *Part) addPort(in *Inputs, c *Container, nic runtime.NIC) {
	mac := object.ParseMAC(nic.MAC)
	port := object.Link{
		Name: naming.Port(p.Container, nic.Index), Device: object.Device{Type: object.Veth}, MTU: c.MTUs[nic.Index],
		Peer: object.Peer{Name: naming.Inside(nic), MAC: mac, PID: c.Process.PID},
	}
	if c.Process.PID == 0 {
		port.Role = object.Optional
	}
	switch {
	case c.Stage == Held:
		port.NoARP = true // or the host would answer the container's ARP requests, and then route its packets
	case nic.Segment.Routed:
		port.Master = naming.Router
		port.Options = routedPort
		if !c.Diverted {
			p.Add(object.BridgeEntry{Port: port.Name, MAC: mac})
		}
	default:
		port.Master = naming.Bridge(nic.Segment, in.Bridge)
		port.Options = object.DefaultPort
	}
	p.Links = append(p.Links, port)
}

// addStandIn adds a tap, which shares the rules of the NIC's port. A forwarding entry chooses between the two, so no
// frame is lost when one takes over from the other.
func (p *Part) addStandIn(in *Inputs, c *Container, nic runtime.NIC) {
	tap := object.Link{
		Name:   naming.StandIn(naming.Port(p.Container, nic.Index)),
		Device: object.Device{Type: object.Tap}, Master: naming.Bridge(nic.Segment, in.Bridge),
		// A bridge takes the lowest MAC and MTU of its ports.
		MAC: object.MAC{0xfe, 0xff, 0xff, 0xff, 0xff, 0xff}, MTU: c.MTUs[nic.Index],
		// Without learning, a late reply of the tap does not take the traffic from a container that has woken.
		Options: object.FloodMulticast | object.FloodBroadcast,
	}
	if nic.Segment.Routed {
		tap.Options = routedPort
	}
	p.Links = append(p.Links, tap)

	moved := nic.Segment.VNI != 0 && in.IsRemote(p.Container)
	if c.Diverted && !moved {
		// Sticky, because the container may still send, which would move the entry back.
		p.Add(object.BridgeEntry{Port: tap.Name, MAC: object.ParseMAC(nic.MAC), Sticky: !nic.Segment.Routed})
	}
}

// routeTo returns the route to a container's address. A routing daemon would not pass on one of the protocol "kernel".
func routeTo(id int, a netip.Addr) object.Route {
	return object.Route{
		To: single(a), Table: object.MainTable, Metric: id, Link: naming.Router, Protocol: object.ProtocolBoot,
	}
}

func (p *Part) addRoutes(in *Inputs, c *Container) {
	for _, nic := range c.NICs {
		if !nic.Segment.Routed {
			continue
		}
		for _, prefix := range nic.Addresses {
			a := prefix.Addr()
			p.Add(object.Neighbour{Link: naming.Router, Address: a, MAC: object.ParseMAC(nic.MAC)})
			p.Add(routeTo(p.Container, a))
			if !in.Disconnected[p.Container] {
				p.Add(object.Proxy{Link: in.Bridge, Address: a})
			}
		}
	}
}

// removeRoutes keeps the routes to a held container, so that its packets can be buffered. But the host stops answering
// for it, because another host may open its ports at any time.
func (p *Part) removeRoutes(in *Inputs, c *Container) {
	id := p.Container
	addresses := slices.Clone(in.Routed[id])
	for _, prefix := range c.RoutedAddresses() {
		if !slices.Contains(addresses, prefix.Addr()) {
			addresses = append(addresses, prefix.Addr())
		}
	}
	for _, a := range addresses {
		mayHaveIt := c.Unknown || c.routes(a)
		stays := mayHaveIt && !c.Left
		answered := stays && c.Reachable() && !in.Disconnected[id]
		if answered {
			continue
		}
		if !in.routedToOther(id, a) {
			p.Unwanted = append(p.Unwanted, object.Proxy{Link: in.Bridge, Address: a})
			if !stays {
				p.Unwanted = append(p.Unwanted, object.Neighbour{Link: naming.Router, Address: a})
			}
		}
		if !stays { // last, because it records that the other two may exist
			p.Unwanted = append(p.Unwanted, routeTo(id, a))
		}
	}
}

func (c *Container) routes(a netip.Addr) bool {
	return slices.ContainsFunc(c.RoutedAddresses(), func(p netip.Prefix) bool { return p.Addr() == a })
}

// routedToOther reports whether another container has an address now.
func (in *Inputs) routedToOther(id int, a netip.Addr) bool {
	for other, c := range in.Containers {
		if other != id && c.Reachable() && c.routes(a) {
			return true
		}
	}
	return false
}
