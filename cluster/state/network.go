package state

import (
	"cmp"
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"strings"

	"github.com/vzcluster/vzcluster/cluster"
)

// defaultPools returns the pools of the default network.
func defaultPools(s *cluster.Settings) []cluster.AddressPool {
	var all []cluster.AddressPool
	if s == nil {
		return nil
	}
	if s.Pool != "" {
		all = append(all, cluster.AddressPool{Prefix: s.Pool, First: s.PoolFirst, Last: s.PoolLast, Gateway: s.Gateway})
	}
	if s.Pool6 != nil {
		all = append(all, *s.Pool6)
	}
	return all
}

// Network returns the network with a qualified name, or nil. The empty name selects the default network.
func (s *State) Network(name string) *cluster.Network {
	if name != "" && name != cluster.DefaultNetwork {
		return s.networks[name]
	}
	n := &cluster.Network{Name: cluster.DefaultNetwork, Kind: cluster.NetworkLAN, Pools: defaultPools(s.settings)}
	if s.settings != nil && s.settings.NAT {
		n.Kind = cluster.NetworkOverlay
		n.VNI = cluster.DefaultVNI
		n.NAT = true
		n.Encrypted = s.settings.Encrypted
		n.MTU = s.settings.MTU
	}
	return n
}

// Networks returns all networks, the default one first.
func (s *State) Networks() []*cluster.Network {
	others := slices.SortedFunc(maps.Values(s.networks), func(a, b *cluster.Network) int {
		return cmp.Or(cmp.Compare(a.Project, b.Project), cmp.Compare(a.Name, b.Name))
	})
	return append([]*cluster.Network{s.Network("")}, others...)
}

// NetworkFor returns the network that a name means in a project, or nil: the project's own, or else that of the default
// project.
func (s *State) NetworkFor(project, ref string) *cluster.Network {
	return usable(project, ref, s.Network)
}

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

func errNoNetwork(name string) error {
	return cluster.Refuse(cluster.ErrNotFound, "network %q not found; 'vzcluster network ls' shows the networks", name)
}

func (s *State) mustNetwork(name string) (*cluster.Network, error) {
	n := s.Network(name)
	if n == nil {
		return nil, errNoNetwork(name)
	}
	return n, nil
}

// AddNetwork registers a network and returns the *Network. It is idempotent.
type AddNetwork struct {
	Network cluster.Network `json:"network"`
}

func (c AddNetwork) apply(s *State) (any, error) {
	n := c.Network
	if err := n.Check(); err != nil {
		return nil, err
	}

	n.MTU = 0
	if n.Kind == cluster.NetworkOverlay && s.Network("").Encrypted {
		n.Encrypted = true
	}
	if n.Kind == cluster.NetworkOverlay && n.VNI == 0 {
		n.VNI = s.freeVNI()
	}
	if old := s.networks[n.Key()]; old != nil {
		if sameNetworkRecord(old, &n) {
			return old, nil
		}
		if c.Network.VNI == 0 && sameExceptVNI(old, &n) {
			return old, nil
		}
		return nil, cluster.Refuse(cluster.ErrConflict, "network %q already exists; choose another name", n.Name)
	}
	for _, o := range s.Networks() {
		sameLink := o.VLAN == n.VLAN && o.VNI == n.VNI && o.Bridge == n.Bridge
		if o.Kind == n.Kind && n.Kind != cluster.NetworkRouted && sameLink {
			return nil, cluster.Refuse(cluster.ErrConflict, "network %s already uses %s; use that network", o.Key(),
				describeLink(&n))
		}
	}
	if n.Encrypted {
		if err := s.encrypt(&n); err != nil {
			return nil, err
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

// describeLink names the VLAN, bridge or VXLAN that carries the network.
func describeLink(n *cluster.Network) string {
	switch n.Kind {
	case cluster.NetworkVLAN:
		return fmt.Sprintf("VLAN %d", n.VLAN)
	case cluster.NetworkBridge:
		return "bridge " + n.Bridge
	case cluster.NetworkOverlay:
		return fmt.Sprintf("VXLAN %d", n.VNI)
	}
	return "LAN"
}

func sameNetworkRecord(n *cluster.Network, o *cluster.Network) bool {
	return n.VNI == o.VNI && sameExceptVNI(n, o)
}

// sameExceptVNI compares networks without the VNI, which the state may have chosen.
func sameExceptVNI(n *cluster.Network, o *cluster.Network) bool {
	sameLink := n.Kind == o.Kind && n.VLAN == o.VLAN && n.Bridge == o.Bridge
	sameOptions := n.NAT == o.NAT && n.Encrypted == o.Encrypted
	return sameLink && sameOptions && slices.Equal(n.Pools, o.Pools)
}

func (s *State) freeVNI() int {
	used := map[int]bool{}
	for _, n := range s.networks {
		used[n.VNI] = true
	}
	vni := cluster.FirstVNI
	for used[vni] {
		vni++
	}
	return vni
}

// DropNetwork removes a network. It fails with ErrConflict while containers use it.
type DropNetwork struct {
	Name string `json:"name"`
}

func (c DropNetwork) apply(s *State) (any, error) {
	if c.Name == cluster.DefaultNetwork {
		return nil, cluster.Refuse(cluster.ErrConflict, "the default network cannot be removed")
	}
	if _, err := s.mustNetwork(c.Name); err != nil {
		return nil, err
	}
	for _, ct := range s.list() {
		for _, nic := range ct.AllNICs() {
			if nic.Network == c.Name {
				return nil, cluster.Refuse(cluster.ErrConflict, "%s is in network %s; detach or destroy it first",
					ct.Ref(), c.Name)
			}
		}
	}
	drop(s, &s.networks, c.Name)
	s.requestFloating(c.Name, nil)
	s.revokeNetwork(c.Name)
	return nil, nil
}

// AddPool adds a pool for an address family that the network lacks, and returns the *Network.
type AddPool struct {
	Network string              `json:"network"` // empty: the default network
	Pool    cluster.AddressPool `json:"pool"`
}

func (c AddPool) apply(s *State) (any, error) {
	if s.settings == nil {
		return nil, cluster.Refuse(cluster.ErrConflict,
			"there is no cluster yet; run 'vzcluster init' on its first host")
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
	return s.putPool(n, c.Pool, pool.prefix.Addr().Is4()), nil
}

// putPool gives a network the pool for an address family, and returns the network.
func (s *State) putPool(n *cluster.Network, pool cluster.AddressPool, is4 bool) *cluster.Network {
	if n.Name != cluster.DefaultNetwork {
		now := *n
		now.Pools = slices.Clone(n.Pools)
		if i := n.PoolIndex(is4); i >= 0 {
			now.Pools[i] = pool
		} else {
			now.Pools = append(now.Pools, pool)
		}
		put(s, &s.networks, now.Key(), &now)
		return &now
	}
	settings := *s.settings
	if is4 {
		settings.Pool = pool.Prefix
		settings.PoolFirst = pool.First
		settings.PoolLast = pool.Last
		settings.Gateway = pool.Gateway
	} else {
		settings.Pool6 = &pool
	}
	s.settings = &settings
	s.touch()
	return s.Network("")
}

// checkPool checks that a pool can be added to a network.
func (s *State) checkPool(n *cluster.Network, a cluster.AddressPool) (*addressPool, error) {
	pool, err := parsePool(a)
	if err != nil {
		return nil, err
	}
	if n.Kind == cluster.NetworkRouted && a.Gateway != "" {
		return nil, cluster.Refuse(cluster.ErrInvalid,
			"in a routed network each container's gateway is its host; leave the gateway out")
	}
	if n.NAT && a.Gateway == "" {
		return nil, cluster.Refuse(cluster.ErrInvalid,
			"the address pool %s needs a gateway: the hosts use that address in the overlay for NAT", a.Prefix)
	}
	for a := range s.hostAddresses() {
		if n.NAT && pool.prefix.Contains(a) {
			return nil, cluster.Refuse(cluster.ErrConflict,
				"hosts have addresses in %s and could no longer reach each other; choose an unused range", pool.prefix)
		}
	}
	for _, old := range n.Pools {
		if p, err := netip.ParsePrefix(old.Prefix); err == nil && p.Addr().Is4() == pool.prefix.Addr().Is4() {
			return nil, cluster.Refuse(cluster.ErrConflict,
				"network %s already has the address pool %s; a network can have one per address family", n.Name,
				old.Prefix)
		}
	}
	for _, o := range s.Networks() {
		if o.Key() == n.Key() { // its pool of this family is about to be replaced
			continue
		}
		for _, old := range o.Pools {
			if p, err := netip.ParsePrefix(old.Prefix); err == nil && p.Overlaps(pool.prefix) {
				return nil, cluster.Refuse(cluster.ErrConflict,
					"%s overlaps with %s of network %s; choose another range", pool.prefix, old.Prefix, o.Key())
			}
		}
	}
	return pool, s.checkNotFloating("the address pool "+a.Prefix,
		func(f netip.Addr) bool { return pool.excludes(n, f) })
}

// addNIC adds an interface to a container. n.Addresses holds requests as in SetContainer.IP.
func (s *State) addNIC(ct *cluster.Container, n cluster.NIC) (err error) {
	validLength := n.Name != "" && len(n.Name) <= cluster.MaxLinkName
	if !validLength || strings.ContainsAny(n.Name, "/ :.") || n.Name == "lo" {
		return cluster.Refuse(cluster.ErrInvalid,
			"invalid network interface name %q; use up to %d letters and digits, such as eth1", n.Name,
			cluster.MaxLinkName)
	}
	used := map[int]bool{}
	for _, o := range ct.AllNICs() {
		used[o.Index] = true
		if o.Name == n.Name {
			return cluster.Refuse(cluster.ErrConflict, "%s already has a network interface %s; choose another name",
				ct.Ref(), n.Name)
		}
	}
	if n.Index == 0 || used[n.Index] {
		for n.Index = 1; used[n.Index]; n.Index++ {
		}
	}
	if n.Index < 1 || n.Index >= cluster.MaxNICs {
		return cluster.Refuse(cluster.ErrInvalid, "a container can have at most %d network interfaces", cluster.MaxNICs)
	}
	if n.MAC, err = s.chooseMAC(ct, n.Index, n.MAC); err != nil {
		return err
	}
	if n.Network, err = s.networkFor(ct.Project, n.Network); err != nil {
		return err
	}
	if err := s.checkMayEncrypt(ct, n.Network); err != nil {
		return err
	}
	ip := strings.Join(n.AddressRequest(), ",")
	n.Addresses = nil
	if n, err = s.requestAddresses(ct, n, ip); err != nil {
		return err
	}
	ct.NICs = append(ct.NICs, n)
	slices.SortFunc(ct.NICs, func(a, b cluster.NIC) int { return cmp.Compare(a.Index, b.Index) })
	return nil
}
