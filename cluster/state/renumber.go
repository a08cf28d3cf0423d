package state

import (
	"cmp"
	"fmt"
	"net/netip"
	"slices"

	"github.com/vzcluster/vzcluster/cluster"
)

// ChangePool replaces the address pool that a network has for an address family, and returns a Renumbering. Each
// address stays if the new pool has it. Otherwise it keeps its host part if that is free, or else becomes the lowest
// free one. It fails with ErrLocked while an operation holds a container of the network.
type ChangePool struct {
	Network string              `json:"network" since:"3"`
	Pool    cluster.AddressPool `json:"pool" since:"3"`
}

// Since implements cluster.Leveled.
func (ChangePool) Since() cluster.Level { return 3 }

// Renumbering is the result of a ChangePool.
type Renumbering struct {
	Network   *cluster.Network
	Was, Is   netip.Prefix        // the subnet
	Addresses []RenumberedAddress // all of that pool, by CTID
	// LostGateway is the former gateway if the pool now has none. A running guest keeps that route.
	LostGateway string
}

// Outdated describes the settings of all containers and projects that name a former address. The change leaves them
// alone, because they may mean machines whose new addresses are unknown.
func (r Renumbering) Outdated(s *State) (found []string) {
	check := func(owner, setting string, words []string) {
		for _, word := range words {
			if a, err := cluster.ParseAllowedSource(word); err == nil && r.isFormer(a.Prefix) {
				found = append(found, fmt.Sprintf("%s still has the %s %s", owner, setting, word))
			}
		}
	}
	for _, ct := range s.Containers() {
		check(ct.Ref(), "name server", ct.NameServers)
		check(ct.Ref(), "allowed source", ct.AllowedSources)
		check(ct.Ref(), "firewall peer", firewallPeers(ct.Firewall))
		keepsRoute := func(a RenumberedAddress) bool { return a.Container == ct.ID && a.Was == a.Is }
		if r.LostGateway != "" && ct.State != cluster.Stopped && slices.ContainsFunc(r.Addresses, keepsRoute) {
			found = append(found, fmt.Sprintf("%s keeps its route via %s until it restarts", ct.Ref(), r.LostGateway))
		}
	}
	for _, p := range s.Projects() {
		check("project "+p.Name, "firewall peer", firewallPeers(p.Firewall))
	}
	return found
}

func (r Renumbering) isFormer(p netip.Prefix) bool {
	leaves := func(a RenumberedAddress) bool { return p.Contains(a.Was.Addr()) && !p.Contains(a.Is.Addr()) }
	isLeftBehind := p.Overlaps(r.Was) && !p.Overlaps(r.Is)
	return isLeftBehind || slices.ContainsFunc(r.Addresses, leaves)
}

func firewallPeers(f *cluster.Firewall) (peers []string) {
	if f == nil {
		return nil
	}
	for _, rule := range f.Rules {
		peers = append(peers, rule.Peer)
	}
	return peers
}

// RenumberedAddress is one address of a container. Was and Is may be equal.
type RenumberedAddress struct {
	Container int
	NIC       string
	Was, Is   netip.Prefix
}

func (c ChangePool) apply(s *State) (any, error) {
	n, err := s.mustNetwork(c.Network)
	if err != nil {
		return nil, err
	}
	pool, err := parsePool(c.Pool)
	if err != nil {
		return nil, err
	}
	is4 := pool.prefix.Addr().Is4()
	i := n.PoolIndex(is4)
	if i < 0 {
		return nil, cluster.Refuse(cluster.ErrConflict,
			"%s has no address pool of that address family; add one with 'vzcluster network add-pool'", n.Describe())
	}
	without := *n
	without.Pools = slices.Delete(slices.Clone(n.Pools), i, i+1)
	if _, err := s.checkPool(&without, c.Pool); err != nil {
		return nil, err
	}
	former, err := parsePool(n.Pools[i])
	if err != nil {
		return nil, err
	}

	pool.single = n.Kind == cluster.NetworkRouted
	r := renumberer{s: s, former: former.prefix, pool: pool, chosen: map[netip.Addr]bool{}}
	if err := r.collect(n); err != nil {
		return nil, err
	}
	if err := r.choose(); err != nil {
		return nil, err
	}
	r.store()
	done := Renumbering{Was: former.prefix, Is: pool.prefix, Addresses: r.addresses}
	if c.Pool.Gateway == "" {
		done.LostGateway = n.Pools[i].Gateway
	}
	done.Network = s.putPool(n, c.Pool, is4)
	return done, r.checkSources(n)
}

// checkSources refuses a pool whose addresses a container could claim as its allowed sources.
func (r *renumberer) checkSources(n *cluster.Network) error {
	for _, ct := range r.s.Containers() {
		for _, word := range ct.AllowedSources {
			a, _ := cluster.ParseAllowedSource(word) // the state holds only valid ones
			if nic, _ := ct.NIC(a.NIC); cmp.Or(nic.Network, cluster.DefaultNetwork) != n.Key() {
				continue
			}
			if err := r.s.CheckAllowedSource(ct, a); err != nil {
				return cluster.Refuse(cluster.ErrConflict, "%s has the allowed source %s, which conflicts with that "+
					"address pool; remove the source first, or choose another range", ct.Ref(), word)
			}
		}
	}
	return nil
}

// renumberer moves the addresses of one subnet into a pool.
type renumberer struct {
	s         *State
	former    netip.Prefix
	pool      *addressPool
	addresses []RenumberedAddress
	chosen    map[netip.Addr]bool
}

// collect finds the addresses, including those of the containers in the trash.
func (r *renumberer) collect(n *cluster.Network) error {
	for _, ct := range r.s.Containers() {
		for _, nic := range ct.AllNICs() {
			if cmp.Or(nic.Network, cluster.DefaultNetwork) != n.Key() {
				continue
			}
			if _, err := r.s.unlocked(ct.ID); err != nil {
				return err
			}
			for _, text := range nic.StaticAddresses() {
				if was, err := netip.ParsePrefix(text); err == nil && r.former.Contains(was.Addr()) {
					r.addresses = append(r.addresses, RenumberedAddress{Container: ct.ID, NIC: nic.Name, Was: was})
				}
			}
		}
	}
	return nil
}

// choose serves the preferred addresses first, so that no other container takes one of them.
func (r *renumberer) choose() error {
	for i, a := range r.addresses {
		was := a.Was.Addr()
		if r.inRange(was) {
			r.take(i, was)
		} else if similar := r.withHostPartOf(was); r.isFree(similar) {
			r.take(i, similar)
		}
	}
	next := r.pool.first
	for i, a := range r.addresses {
		if a.Is.IsValid() {
			continue
		}
		for !r.isFree(next) {
			if next = next.Next(); !next.IsValid() || r.pool.last.Less(next) {
				return cluster.Refuse(cluster.ErrConflict, "the range from %s to %s is too small for %d addresses; "+
					"widen it with --first and --last", r.pool.first, r.pool.last, len(r.addresses))
			}
		}
		r.take(i, next)
	}
	return nil
}

func (r *renumberer) take(i int, a netip.Addr) {
	r.addresses[i].Is = netip.PrefixFrom(a, r.pool.bits())
	r.chosen[a] = true
}

func (r *renumberer) inRange(a netip.Addr) bool {
	return !a.Less(r.pool.first) && !r.pool.last.Less(a) && r.pool.reserved(a) == ""
}

func (r *renumberer) isFree(a netip.Addr) bool {
	return r.inRange(a) && !r.chosen[a] && r.s.addressOwner(a) == ""
}

// withHostPartOf returns the address of the new subnet that ends like a.
func (r *renumberer) withHostPartOf(a netip.Addr) netip.Addr {
	own := a.AsSlice()
	result := r.pool.prefix.Addr().AsSlice()
	for bit := max(r.former.Bits(), r.pool.prefix.Bits()); bit < a.BitLen(); bit++ {
		result[bit/8] |= own[bit/8] & (0x80 >> (bit % 8))
	}
	similar, _ := netip.AddrFromSlice(result) // it has the length of an address
	return similar
}

// store also replaces the records that keep their addresses, so that their hosts apply a new gateway.
func (r *renumberer) store() {
	for _, a := range r.addresses {
		ct := *r.s.Container(a.Container)
		nic, _ := ct.NIC(a.NIC)
		nic.Addresses = slices.Clone(nic.Addresses)
		nic.Addresses[slices.Index(nic.Addresses, a.Was.String())] = a.Is.String()
		ct.PutNIC(nic)
		r.s.putContainer(&ct)
	}
}
