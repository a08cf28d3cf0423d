// Package defaultnetwork chooses the default network of a new cluster, and how a host connects to the default network
// of its cluster. It does no I/O.
//
// The one rule for callers: change nothing on the host after an error, because a refusal protects its connections.
package defaultnetwork

import (
	"cmp"
	"fmt"
	"net/netip"
	"slices"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/agent/config"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/runtime"
)

// NoUplink, as the uplink of a request, leaves the host's bridge unconnected.
const NoUplink = "none"

// Host is what a proposal depends on.
type Host struct {
	Config config.Network
	runtime.Survey
}

// Proposal is the default network of a new cluster.
type Proposal struct {
	NAT       bool // an overlay with NAT, instead of the LAN
	Encrypted bool // WireGuard carries that overlay
	Pool      cluster.AddressPool
	runtime.Attachment
}

// Init proposes the LAN if the request or the configuration names addresses in it, and otherwise NAT on a private
// subnet that the host does not use. Encryption implies NAT, because only an overlay can be encrypted.
func (h Host) Init(req api.InitRequest) (Proposal, error) {
	n := h.Config
	if req.NAT = req.NAT || req.Encrypt; req.Pool != "" || req.NAT {
		n.Pool = req.Pool
		n.PoolFirst = ""
		n.PoolLast = ""
		n.Gateway = ""
	}
	n.PoolFirst = cmp.Or(req.PoolFirst, n.PoolFirst)
	n.PoolLast = cmp.Or(req.PoolLast, n.PoolLast)
	n.Gateway = cmp.Or(req.Gateway, n.Gateway)
	if err := config.CheckPool(n); err != nil {
		return Proposal{}, api.Errorf(api.CodeUsage, "", "%v", err)
	}
	p := Proposal{NAT: req.NAT || cmp.Or(n.Pool, n.PoolFirst, n.PoolLast, n.Gateway, n.Address) == ""}
	p.Encrypted = req.Encrypt
	choose := h.lanPool
	if p.NAT {
		choose = h.natPool
	}
	var err error
	if p.Pool, err = choose(n); err != nil {
		return Proposal{}, err
	}
	n.Pool = p.Pool.Prefix
	n.PoolFirst = p.Pool.First
	n.PoolLast = p.Pool.Last
	n.Gateway = p.Pool.Gateway
	if err := config.CheckPool(n); err != nil {
		return Proposal{}, api.Errorf(api.CodeUsage, "", "%v", err)
	}
	p.Attachment, err = h.Attach(api.Network{NAT: p.NAT, Pools: []cluster.AddressPool{p.Pool}}, req.Uplink)
	return p, err
}

// natPool returns the requested or a free private subnet. The hosts are the gateway, at its first address.
func (h Host) natPool(n config.Network) (cluster.AddressPool, error) {
	subnet, err := netip.ParsePrefix(n.Pool)
	if err != nil {
		all := privateSubnets()
		i := slices.IndexFunc(all, func(p netip.Prefix) bool { return !h.conflict(p).IsValid() })
		if i < 0 {
			return cluster.AddressPool{}, api.Errorf(api.CodeConflict,
				"choose one with 'vzcluster init --nat --pool CIDR'",
				"found no subnet for containers: this host has routes to all private ranges")
		}
		subnet = all[i]
	}
	subnet = subnet.Masked()
	first := subnet.Addr().Next()
	return cluster.AddressPool{
		Prefix: subnet.String(), Gateway: cmp.Or(n.Gateway, first.String()),
		First: cmp.Or(n.PoolFirst, first.Next().String()),
		Last:  cmp.Or(n.PoolLast, config.LastAddress(subnet).String()),
	}, nil
}

// privateSubnets returns the candidates for NAT, starting with those that routers and other programs rarely choose.
func privateSubnets() (all []netip.Prefix) {
	add := func(a, b, c, bits int) {
		all = append(all, netip.PrefixFrom(netip.AddrFrom4([4]byte{byte(a), byte(b), byte(c), 0}), bits))
	}
	for i := range 256 {
		add(10, (77+i)%256, 0, 16)
	}
	for i := 31; i >= 16; i-- {
		add(172, i, 0, 16)
	}
	for i := 255; i >= 0; i-- {
		add(192, 168, i, 24)
	}
	return all
}

// conflict returns a range or address in p that the host uses, or the zero value.
func (h Host) conflict(p netip.Prefix) netip.Prefix {
	used := slices.Clone(h.Used)
	for _, i := range h.Interfaces {
		used = append(used, i.Addresses...)
	}
	for _, text := range h.Config.DNS {
		if a, err := netip.ParseAddr(text); err == nil {
			used = append(used, netip.PrefixFrom(a, a.BitLen()))
		}
	}
	for _, u := range used {
		const widest = 8 // wider routes are default routes, which a VPN may split into parts
		if u.Bits() >= widest && u.Overlaps(p) {
			return u.Masked()
		}
	}
	return netip.Prefix{}
}

// lanPool completes the part of a LAN that n describes with the host's subnet and default gateway.
func (h Host) lanPool(n config.Network) (cluster.AddressPool, error) {
	subnet, err := netip.ParsePrefix(cmp.Or(n.Pool, n.Address))
	if err != nil {
		a, _ := netip.ParseAddr(cmp.Or(n.PoolFirst, n.PoolLast, n.Gateway))
		if _, subnet = h.on(netip.PrefixFrom(a, a.BitLen())); !subnet.IsValid() {
			return cluster.AddressPool{}, api.Errorf(api.CodeUsage, "give the subnet with --pool",
				"%s is in no subnet of this host", a)
		}
	}
	subnet = subnet.Masked()
	pool := cluster.AddressPool{
		First: cmp.Or(n.PoolFirst, config.UpperHalf(subnet).Next().String()),
		Last:  cmp.Or(n.PoolLast, config.LastAddress(subnet).String()), Gateway: n.Gateway,
	}
	lan, whole := h.on(subnet)
	if whole.IsValid() && whole.Bits() < subnet.Bits() && n.Gateway == "" { // a part of the LAN is the range
		pool.First = cmp.Or(n.PoolFirst, subnet.Addr().String())
		subnet = whole
	}
	if i := slices.IndexFunc(lan.Gateways, subnet.Contains); i >= 0 && pool.Gateway == "" {
		pool.Gateway = lan.Gateways[i].String()
	}
	pool.Prefix = subnet.String()
	return pool, nil
}

// on returns the interface whose subnet overlaps p, and that subnet, or zero values. It prefers an interface with a
// default route.
func (h Host) on(p netip.Prefix) (found runtime.Interface, subnet netip.Prefix) {
	for _, i := range h.Interfaces {
		for _, a := range i.Addresses {
			if !a.Overlaps(p) {
				continue
			}
			preferred := len(found.Gateways) == 0 && len(i.Gateways) > 0
			if found.Name == "" || preferred {
				found = i
				subnet = a.Masked()
			}
		}
	}
	return found, subnet
}

// Attach returns how the host connects to a cluster's default network. Uplink names an interface or is NoUplink. If it
// is empty, the configuration decides, or else the host's address in the network.
func (h Host) Attach(network api.Network, uplink string) (runtime.Attachment, error) {
	var lan runtime.Interface
	var subnet netip.Prefix
	for _, pool := range network.Pools {
		p, _ := netip.ParsePrefix(pool.Prefix)
		if used := h.conflict(p); network.NAT && used.IsValid() {
			return runtime.Attachment{}, api.Errorf(api.CodeConflict,
				"remove that route or address, or create the cluster with 'vzcluster init --nat --pool CIDR' and "+
					"another subnet",
				"the containers' subnet %s overlaps %s, which this host uses and could no longer reach", p, used)
		}
		if lan.Name == "" {
			lan, _ = h.on(p)
			subnet = p
		}
	}
	at := runtime.Attachment{Bridge: h.Config.Bridge, Uplink: h.Config.Uplink}
	switch {
	case h.Config.Attached():
		if uplink != "" && uplink != cmp.Or(at.Uplink, NoUplink) {
			return at, api.Errorf(api.CodeUsage, "omit --uplink, or change the file and restart the agent",
				"agent.yaml already sets how this host connects to the LAN")
		}
		if at.Uplink == "" {
			return at, nil
		}
		uplink = at.Uplink
	case uplink == NoUplink, uplink == "" && network.NAT:
		return at, nil
	case uplink == "" && lan.Name == "":
		return at, api.Errorf(api.CodeUsage,
			"name the interface on that LAN with --uplink, or use '--uplink none'; "+
				"for a private subnet, use 'vzcluster init --nat'",
			"this host has no address in the containers' subnet %s", subnet)
	}
	return h.through(cmp.Or(uplink, lan.Name))
}

// through returns the attachment that reaches the LAN through an interface, unless it would endanger the host's own
// connections.
func (h Host) through(name string) (runtime.Attachment, error) {
	at := runtime.Attachment{Bridge: h.Config.Bridge, Uplink: name}
	index := slices.IndexFunc(h.Interfaces, func(i runtime.Interface) bool { return i.Name == name })
	if index < 0 {
		return at, api.Errorf(api.CodeUsage, "see 'ip link'", "the uplink %q is not an interface of this host", name)
	}
	i := h.Interfaces[index]
	ownBridge := fmt.Sprintf("put %s into a bridge with the system's network configuration and run the command again",
		name)
	if h.Config.Attached() {
		ownBridge = fmt.Sprintf("put %s into a bridge with the system's network configuration, and set "+
			"network.bridge instead of network.uplink", name)
	}
	ownBridge += "; a cluster with NAT ('vzcluster init --nat') needs no bridge"
	switch {
	case i.Name == at.Bridge: // from an earlier membership
		at.Uplink = i.Port
	case i.Bridge && !h.Config.Attached():
		at = runtime.Attachment{Bridge: i.Name}
	case i.Master == at.Bridge:
	case i.Master != "":
		return at, api.Errorf(api.CodeUsage, "use "+i.Master+" instead", "the uplink %s belongs to %s", name, i.Master)
	case i.Manager != "":
		return at, api.Errorf(api.CodeRefused, ownBridge,
			"cannot move %s into the bridge %s: %s manages it, so this host could lose its address", name, at.Bridge,
			i.Manager)
	case i.Firewall != "":
		return at, api.Errorf(api.CodeRefused,
			fmt.Sprintf("add the same rules for %s next to them, also in the saved firewall configuration, and run "+
				"the command again", at.Bridge),
			"cannot move %s into the bridge %s: %s has rules for %[1]s, which would no longer match", name, at.Bridge,
			i.Firewall)
	case i.LinkLocalPeer.IsValid():
		return at, api.Errorf(api.CodeRefused,
			"close that connection, log in through another address, and run the command again",
			"cannot move %s into the bridge %s: %s is connected to its link-local address and would be cut off", name,
			at.Bridge, i.LinkLocalPeer)
	}
	return at, nil
}
