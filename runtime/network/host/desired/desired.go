// Package desired computes everything that the network of a host should have, as one value. The value consists of
// parts, so that a request can apply only those that it changes. The package is pure: package converge applies it.
//
// The one rule for callers: apply the parts in their order, because later ones use the interfaces and rules of earlier
// ones.
package desired

import (
	"maps"
	"net/netip"
	"slices"
	"strings"

	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/network/fence"
	"github.com/vzcluster/vzcluster/runtime/network/filter"
	"github.com/vzcluster/vzcluster/runtime/network/host/object"
)

// Kind is a kind of part.
type Kind int

// The kinds, in their order.
const (
	MainBridge Kind = iota // with its uplink, addresses and routes
	Segment                // the bridge of an overlay, of a VLAN or of routed NICs
	RemoteNICs             // the entries of an overlay for other hosts
	Floating               // floating addresses and their fences
	Tables                 // the nftables rules that all containers share
	Forwarding             // the sysctls that make the host a router
	Routing                // the routes to pools, and those of the resolver
	Encryption             // WireGuard
	Ports                  // all that belongs to one container
)

// ID identifies a part.
type ID struct {
	Kind      Kind
	Segment   runtime.Segment // of Segment and RemoteNICs
	Container int             // of Ports
}

// Part holds objects that are compared and changed under one lock.
type Part struct {
	ID
	Containers []int // that depend on it
	Conflict   error // why it must not be applied

	object.Set
	Needs []object.Need

	Tables    *filter.Host            // package filter computes the rules from it
	PortRules *[]runtime.NIC          // likewise; nil: they stay as they are
	Filters   []fence.Container       // fences and rate limits
	Drops     map[string][]netip.Addr // the destinations that a bridge must not route to
	Gates     *[]Gate                 // nil: they stay as they are
	Tunnel    *Tunnel                 // nil: it stays as it is
}

// Tunnel is the WireGuard interface. With a zero MTU, it should not exist.
type Tunnel struct {
	MTU   int // the largest of its overlays
	Peers []runtime.WireGuardPeer
}

// Host returns everything that the host should have.
func Host(in *Inputs) (all []Part) {
	for _, id := range in.Shared() {
		all = append(all, in.Part(id))
	}
	for _, id := range slices.Sorted(maps.Keys(in.Containers)) {
		all = append(all, in.Part(ID{Kind: Ports, Container: id}))
	}
	return all
}

// Shared returns the parts that belong to no single container, in order.
func (in *Inputs) Shared() []ID {
	all := []ID{{Kind: MainBridge}}
	for _, s := range in.segments() {
		all = append(all, ID{Kind: Segment, Segment: s})
	}
	for _, vni := range slices.Sorted(maps.Keys(in.routes().Overlays)) {
		all = append(all, ID{Kind: RemoteNICs, Segment: runtime.Segment{VNI: vni}})
	}
	for kind := Floating; kind < Ports; kind++ {
		all = append(all, ID{Kind: kind})
	}
	return all
}

// Part returns one part of Host.
func (in *Inputs) Part(id ID) Part {
	p := Part{ID: id}
	switch id.Kind {
	case MainBridge:
		p.addMainBridge(in)
	case Segment:
		p.addSegment(in)
	case RemoteNICs:
		p.addRemoteNICs(in)
	case Floating:
		p.addFloating(in)
	case Tables:
		p.Tables = &filter.Host{
			Bridge: in.Bridge, Near: in.Near, NAT: in.NAT, Routes: in.Routes, Isolation: in.Isolation,
			Transit: in.Owned.Forwarding, External: in.External, FloatingLANs: in.Fenced,
		}
	case Forwarding:
		p.addForwarding(in)
	case Routing:
		p.addRouting(in)
	case Encryption:
		p.addEncryption(in)
	case Ports:
		p.addContainer(in)
	}
	return p
}

func single(a netip.Addr) netip.Prefix { return netip.PrefixFrom(a, a.BitLen()) }

func sysctl(value string, path ...string) object.Sysctl {
	return object.Sysctl{Path: strings.Join(path, "/"), Value: value}
}

// addAddress adds an address, and the routes that the kernel makes for it but does not restore.
func (p *Part) addAddress(link string, address netip.Prefix) {
	p.Add(object.Address{Link: link, Prefix: address})
	subnet := object.Route{
		To: address.Masked(), Table: object.MainTable, Link: link, Protocol: object.ProtocolKernel, Fallback: true,
	}
	if address.Addr().Is6() {
		subnet.Metric = 256
	} else {
		subnet.Source = address.Addr()
		local := subnet
		local.To = single(address.Addr())
		local.Table = object.LocalTable
		local.Local = true
		p.Add(local)
	}
	if !address.IsSingleIP() {
		p.Add(subnet)
	}
}
