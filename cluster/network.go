package cluster

import (
	"cmp"
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"strings"
)

// DefaultNetwork is the name of the network that init creates: the hosts' LAN, or an overlay with NAT.
const DefaultNetwork = "default"

// NIC is a network interface of a container.
type NIC struct {
	Index     int      `json:"index"`   // from 1
	Name      string   `json:"name"`    // inside the container
	Network   string   `json:"network"` // its qualified name; empty: the default network
	MAC       string   `json:"mac"`
	Addresses []string `json:"addresses"` // CIDR notation
}

// AllNICs returns a container's NICs, including eth0.
func (c *Container) AllNICs() []NIC {
	return append([]NIC{{Name: "eth0", Network: c.Network, MAC: c.MAC, Addresses: c.Addresses}}, c.NICs...)
}

// NetworkKind says how a network spans the hosts.
type NetworkKind string

// The kinds of network.
const (
	NetworkLAN     NetworkKind = "lan"     // the LAN of the hosts' uplinks; only the default network
	NetworkVLAN    NetworkKind = "vlan"    // a VLAN of that LAN
	NetworkBridge  NetworkKind = "bridge"  // an existing bridge on every host; the administrator connects them
	NetworkOverlay NetworkKind = "overlay" // VXLAN between the hosts, which need not share a LAN
	NetworkRouted  NetworkKind = "routed"  // single addresses that the container's host routes from the LAN
)

// Network is a network that NICs attach to. The cluster allocates its addresses, and networks never overlap.
type Network struct {
	Name    string        `json:"name"`
	Project string        `json:"project,omitempty"` // empty: the default project
	Kind    NetworkKind   `json:"kind"`
	VLAN    int           `json:"vlan,omitempty"`   // vlan
	Bridge  string        `json:"bridge,omitempty"` // bridge
	VNI     int           `json:"vni,omitempty"`    // overlay
	NAT     bool          `json:"nat,omitempty"`    // overlay; each container's host is its gateway and masquerades its traffic
	Pools   []AddressPool `json:"pools"`            // at most one IPv4 and one IPv6 pool
}

// AllowsPublishedPorts reports whether hosts can forward ports into the network, as its members or gateways.
func (n *Network) AllowsPublishedPorts() bool {
	return n != nil && (n.Kind == NetworkLAN || n.Kind == NetworkRouted || n.Kind == NetworkOverlay && n.NAT)
}

// describe names the network in messages.
func (n *Network) describe() string {
	if n.Name == DefaultNetwork {
		return "the cluster"
	}
	return "network " + n.Name
}

// pools returns the pools of the default network.
func (s *Settings) pools() []AddressPool {
	var all []AddressPool
	if s == nil {
		return nil
	}
	if s.Pool != "" {
		all = append(all, AddressPool{Prefix: s.Pool, First: s.PoolFirst, Last: s.PoolLast, Gateway: s.Gateway})
	}
	if s.Pool6 != nil {
		all = append(all, *s.Pool6)
	}
	return all
}

// Network returns the network with a qualified name, or nil. The empty name selects the default network.
func (s *State) Network(name string) *Network {
	if name != "" && name != DefaultNetwork {
		return s.networks[name]
	}
	n := &Network{Name: DefaultNetwork, Kind: NetworkLAN, Pools: s.settings.pools()}
	if s.settings != nil && s.settings.NAT {
		n.Kind, n.VNI, n.NAT = NetworkOverlay, defaultVNI, true
	}
	return n
}

// Networks returns all networks, the default one first.
func (s *State) Networks() []*Network {
	others := slices.SortedFunc(maps.Values(s.networks), func(a, b *Network) int { return cmp.Or(cmp.Compare(a.Project, b.Project), cmp.Compare(a.Name, b.Name)) })
	return append([]*Network{s.Network("")}, others...)
}

// NetworkFor returns the network that a name means in a project, or nil: the project's own, or else that of the default
// project.
func (s *State) NetworkFor(project, ref string) *Network { return usable(project, ref, s.Network) }

// networkFor is like NetworkFor, but returns the qualified name that a NIC stores.
func (s *State) networkFor(project, ref string) (string, error) {
	if ref == "" {
		return "", nil
	}
	if n := s.NetworkFor(project, ref); n != nil {
		return n.Key(), nil
	}
	return "", errNoNetwork(ref)
}

// ExactNetwork turns the stored network of a NIC into a request for the same network, even if the container's project
// now has one of the same name.
func ExactNetwork(key string) string {
	if key == "" || key == DefaultNetwork || strings.Contains(key, "/") {
		return key
	}
	return DefaultProject + "/" + key
}

func errNoNetwork(name string) error {
	return Refuse(ErrNotFound, "network %q not found; 'vzcluster network ls' shows the networks", name)
}

func (s *State) mustNetwork(name string) (*Network, error) {
	n := s.Network(name)
	if n == nil {
		return nil, errNoNetwork(name)
	}
	return n, nil
}

func (c AddNetwork) apply(s *State) (any, error) {
	n := c.Network
	if err := n.check(); err != nil {
		return nil, err
	}
	if n.Kind == NetworkOverlay && n.VNI == 0 {
		n.VNI = s.freeVNI()
	}
	if old := s.networks[n.Key()]; old != nil {
		if old.same(&n) || c.Network.VNI == 0 && old.sameExceptVNI(&n) {
			return old, nil
		}
		return nil, Refuse(ErrConflict, "network %q already exists; choose another name", n.Name)
	}
	for _, o := range s.Networks() {
		if o.Kind == n.Kind && n.Kind != NetworkRouted && o.VLAN == n.VLAN && o.VNI == n.VNI && o.Bridge == n.Bridge {
			return nil, Refuse(ErrConflict, "network %s already uses %s; use that network", o.Key(), n.describeLink())
		}
	}
	pools := n.Pools
	n.Pools = nil
	for _, p := range pools {
		if _, err := s.checkPool(&n, p); err != nil {
			return nil, err
		}
		n.Pools = append(n.Pools, p)
	}
	put(s, &s.networks, n.Key(), &n)
	s.written(n.Project)
	return &n, nil
}

// Limits of network identifiers.
const (
	maxVLAN     = 4094
	defaultVNI  = 999 // of the default network, if it is an overlay
	firstVNI    = 1000
	maxVNI      = 1<<24 - 1
	maxLinkName = 15
)

func (n *Network) check() error {
	if err := CheckName("network", n.Name); err != nil {
		return err
	}
	if n.Name == DefaultNetwork {
		return Refuse(ErrConflict, "the network %q is built in; choose another name", n.Name)
	}
	switch n.Kind {
	case NetworkVLAN:
		if n.VLAN < 1 || n.VLAN > maxVLAN {
			return Refuse(ErrInvalid, "invalid VLAN ID %d; choose one from 1 to %d", n.VLAN, maxVLAN)
		}
	case NetworkBridge:
		if n.Bridge == "" || len(n.Bridge) > maxLinkName || strings.ContainsAny(n.Bridge, "/ :") {
			return Refuse(ErrInvalid, "invalid bridge name %q", n.Bridge)
		}
	case NetworkOverlay:
		if n.VNI < 0 || n.VNI > maxVNI {
			return Refuse(ErrInvalid, "invalid VXLAN ID %d; choose one up to %d, or omit it to get a free one", n.VNI, maxVNI)
		}
	case NetworkRouted:
	default:
		return Refuse(ErrInvalid, "invalid network kind %q; use vlan, bridge, overlay or routed", n.Kind)
	}
	if n.VLAN != 0 && n.Kind != NetworkVLAN || n.Bridge != "" && n.Kind != NetworkBridge || n.VNI != 0 && n.Kind != NetworkOverlay {
		return Refuse(ErrInvalid, "the VLAN ID, bridge name or VXLAN ID does not match the network kind; give only one of them")
	}
	if n.NAT && n.Kind != NetworkOverlay {
		return Refuse(ErrInvalid, "only an overlay network can use NAT; for the hosts' LAN, set 'nat' in each host's agent.yaml")
	}
	return nil
}

// describeLink names the VLAN, bridge or VXLAN that carries the network.
func (n *Network) describeLink() string {
	switch n.Kind {
	case NetworkVLAN:
		return fmt.Sprintf("VLAN %d", n.VLAN)
	case NetworkBridge:
		return "bridge " + n.Bridge
	case NetworkOverlay:
		return fmt.Sprintf("VXLAN %d", n.VNI)
	}
	return "LAN"
}

func (n *Network) same(o *Network) bool { return n.VNI == o.VNI && n.sameExceptVNI(o) }

// sameExceptVNI compares networks without the VNI, which the state may have chosen.
func (n *Network) sameExceptVNI(o *Network) bool {
	return n.Kind == o.Kind && n.NAT == o.NAT && n.VLAN == o.VLAN && n.Bridge == o.Bridge && slices.Equal(n.Pools, o.Pools)
}

func (s *State) freeVNI() int {
	used := map[int]bool{}
	for _, n := range s.networks {
		used[n.VNI] = true
	}
	vni := firstVNI
	for used[vni] {
		vni++
	}
	return vni
}

func (c DropNetwork) apply(s *State) (any, error) {
	if c.Name == DefaultNetwork {
		return nil, Refuse(ErrConflict, "the default network cannot be removed")
	}
	if _, err := s.mustNetwork(c.Name); err != nil {
		return nil, err
	}
	for _, ct := range s.list() {
		for _, nic := range ct.AllNICs() {
			if nic.Network == c.Name {
				return nil, Refuse(ErrConflict, "%s is in network %s; detach or destroy it first", ct.Ref(), c.Name)
			}
		}
	}
	drop(s, &s.networks, c.Name)
	s.requestFloating(c.Name, nil)
	return nil, nil
}

func (c AddPool) apply(s *State) (any, error) {
	if s.settings == nil {
		return nil, Refuse(ErrConflict, "there is no cluster yet; run 'vzcluster init' on its first host")
	}
	n, err := s.mustNetwork(c.Network)
	if err != nil {
		return nil, err
	}
	if slices.Contains(n.Pools, c.Pool) {
		return n, nil
	}
	pool, err := s.checkPool(n, c.Pool)
	if err != nil {
		return nil, err
	}
	now := *n
	now.Pools = append(slices.Clone(n.Pools), c.Pool)
	if n.Name != DefaultNetwork {
		put(s, &s.networks, now.Key(), &now)
		return &now, nil
	}
	settings := *s.settings
	if pool.prefix.Addr().Is4() {
		settings.Pool, settings.PoolFirst, settings.PoolLast, settings.Gateway = c.Pool.Prefix, c.Pool.First, c.Pool.Last, c.Pool.Gateway
	} else {
		settings.Pool6 = &c.Pool
	}
	s.settings = &settings
	s.touch()
	return s.Network(""), nil
}

// checkPool checks that a pool can be added to a network.
func (s *State) checkPool(n *Network, a AddressPool) (*addressPool, error) {
	pool, err := a.parse()
	if err != nil {
		return nil, err
	}
	if n.Kind == NetworkRouted && a.Gateway != "" {
		return nil, Refuse(ErrInvalid, "in a routed network each container's gateway is its host; leave the gateway out")
	}
	if n.NAT && a.Gateway == "" {
		return nil, Refuse(ErrInvalid, "the pool %s needs a gateway: the hosts use that address in the overlay for NAT", a.Prefix)
	}
	for a := range s.hostAddresses() {
		if n.NAT && pool.prefix.Contains(a) {
			return nil, Refuse(ErrConflict, "hosts have addresses in %s and could no longer reach each other; choose an unused range", pool.prefix)
		}
	}
	for _, old := range n.Pools {
		if p, err := netip.ParsePrefix(old.Prefix); err == nil && p.Addr().Is4() == pool.prefix.Addr().Is4() {
			return nil, Refuse(ErrConflict, "network %s already has the pool %s; a network can have one pool per address family", n.Name, old.Prefix)
		}
	}
	for _, o := range s.Networks() {
		for _, old := range o.Pools {
			if p, err := netip.ParsePrefix(old.Prefix); err == nil && p.Overlaps(pool.prefix) {
				return nil, Refuse(ErrConflict, "%s overlaps with %s of network %s; choose another range", pool.prefix, old.Prefix, o.Key())
			}
		}
	}
	return pool, s.checkNotFloating("the pool "+a.Prefix, func(f netip.Addr) bool { return pool.excludes(n, f) })
}

// setNetwork applies the command's changes to interfaces, DNS, firewall and published ports.
func (c SetContainer) setNetwork(s *State, ct *Container) (err error) {
	if c.Firewall != nil {
		if err := c.Firewall.Check(); err != nil {
			return err
		}
		if ct.Firewall = c.Firewall; ct.Firewall.Empty() {
			ct.Firewall = nil
		}
	}
	if c.IP != nil {
		if ct.Addresses, err = s.chooseAddresses(&Container{NICs: ct.NICs}, ct.Network, *c.IP, ct.Addresses); err != nil {
			return err
		}
	}
	if ct.Addresses, err = dropAddresses(ct, ct.Addresses, c.IPDel); err != nil {
		return err
	}
	if len(c.IPAdd) > 0 {
		if ct.Addresses, err = s.addAddresses(ct.Network, ct.Addresses, c.IPAdd); err != nil {
			return err
		}
	}
	if err := ct.setDNS(c.NameServers, c.SearchDomains); err != nil {
		return err
	}
	if err := c.setNICs(s, ct); err != nil {
		return err
	}
	return c.setPorts(s, ct)
}

func (c SetContainer) setNICs(s *State, ct *Container) error {
	ct.NICs = slices.Clone(ct.NICs)
	for _, name := range c.NICDel {
		i := slices.IndexFunc(ct.NICs, func(n NIC) bool { return n.Name == name })
		if i < 0 {
			return Refuse(ErrInvalid, "%s has no additional network interface %q, and eth0 cannot be removed; 'vzcluster show %s' lists its interfaces", ct.Ref(), name, ct.Key())
		}
		ct.NICs = slices.Delete(ct.NICs, i, i+1)
	}
	for _, n := range c.NICAdd {
		if err := s.addNIC(ct, n); err != nil {
			return err
		}
	}
	return nil
}

// maxNICs limits the interfaces of a container, including eth0.
const maxNICs = 8

// addNIC adds an interface to a container. n.Addresses holds requests as in SetContainer.IP.
func (s *State) addNIC(ct *Container, n NIC) (err error) {
	if n.Name == "" || len(n.Name) > maxLinkName || strings.ContainsAny(n.Name, "/ :.") || n.Name == "lo" {
		return Refuse(ErrInvalid, "invalid network interface name %q; use up to %d letters and digits, such as eth1", n.Name, maxLinkName)
	}
	used := map[int]bool{}
	for _, o := range ct.AllNICs() {
		used[o.Index] = true
		if o.Name == n.Name {
			return Refuse(ErrConflict, "%s already has a network interface %s; choose another name", ct.Ref(), n.Name)
		}
	}
	if n.Index == 0 || used[n.Index] {
		for n.Index = 1; used[n.Index]; n.Index++ {
		}
	}
	if n.Index < 1 || n.Index >= maxNICs {
		return Refuse(ErrInvalid, "a container can have at most %d network interfaces", maxNICs)
	}
	n.MAC = macOf(ct.ID, n.Index)
	if n.Network, err = s.networkFor(ct.Project, n.Network); err != nil {
		return err
	}
	if n.Addresses, err = s.chooseAddresses(ct, n.Network, strings.Join(n.Addresses, ","), nil); err != nil {
		return err
	}
	ct.NICs = append(ct.NICs, n)
	slices.SortFunc(ct.NICs, func(a, b NIC) int { return cmp.Compare(a.Index, b.Index) })
	return nil
}

// sameNetwork reports whether two records of a container have the same NICs, firewall and resolver.
func (c *Container) sameNetwork(o *Container) bool {
	same := func(a, b NIC) bool {
		return a.Index == b.Index && a.Name == b.Name && a.Network == b.Network && a.MAC == b.MAC && slices.Equal(a.Addresses, b.Addresses)
	}
	return slices.EqualFunc(c.AllNICs(), o.AllNICs(), same) && c.Firewall.equal(o.Firewall) && slices.Equal(c.Ports, o.Ports) && c.sameDNS(o)
}
