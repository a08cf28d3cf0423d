package state

import (
	"cmp"
	"fmt"
	"maps"
	"net/netip"
	"slices"

	"github.com/vzcluster/vzcluster/cluster"
)

// Floating returns the floating address of the network with a qualified name, or nil.
func (s *State) Floating(network string) *cluster.Floating { return s.floating[network] }

// FloatingAddresses returns those of all networks, sorted by network.
func (s *State) FloatingAddresses() []*cluster.Floating {
	return slices.SortedFunc(maps.Values(s.floating),
		func(a, b *cluster.Floating) int { return cmp.Compare(a.Network, b.Network) })
}

// FloatingOn returns a floating address whose holder or standby is the host, or nil. Such a host must stay on.
func (s *State) FloatingOn(host string) *cluster.Floating {
	for _, f := range s.FloatingAddresses() {
		if f.Holder == host || f.Standby == host {
			return f
		}
	}
	return nil
}

// FloatingAt returns the floating address that has reserved a, or nil.
func (s *State) FloatingAt(a netip.Addr) *cluster.Floating {
	for _, f := range s.floating {
		if slices.Contains(f.Addresses, a) || slices.Contains(f.Held, a) {
			return f
		}
	}
	return nil
}

// SetFloating replaces the floating addresses of a NAT network, and returns the *Network. Without addresses it removes
// them. An address stays reserved until its holder has given it up.
type SetFloating struct {
	Network   string   `json:"network"` // empty: the default network
	Addresses []string `json:"addresses"`
}

func (c SetFloating) apply(s *State) (any, error) {
	n, err := s.mustNetwork(c.Network)
	if err != nil {
		return nil, err
	}
	var all []netip.Addr
	for _, text := range c.Addresses {
		a, err := netip.ParseAddr(text)
		a = a.Unmap()
		if err != nil || !a.IsGlobalUnicast() || a.Zone() != "" {
			return nil, cluster.Refuse(cluster.ErrInvalid,
				"invalid floating address %q; use a free address of the hosts' LAN, without a prefix length", text)
		}
		if slices.ContainsFunc(all, func(o netip.Addr) bool { return o.Is4() == a.Is4() }) {
			return nil, cluster.Refuse(cluster.ErrInvalid,
				"a network can have one floating address per address family; leave out %s", a)
		}
		if err := s.checkFloating(n, a); err != nil {
			return nil, err
		}
		all = append(all, a)
	}
	slices.SortFunc(all, netip.Addr.Compare)
	s.requestFloating(n.Key(), all)
	return n, nil
}

func (s *State) requestFloating(network string, addresses []netip.Addr) {
	f := *cmp.Or(s.floating[network], &cluster.Floating{Network: network, Term: s.floatingTerm + 1})
	if !slices.Equal(f.Addresses, addresses) {
		f.Addresses = addresses
		s.putFloating(f)
	}
}

// putFloating stores f, or deletes it if it has no address left.
func (s *State) putFloating(f cluster.Floating) {
	s.floatingTerm = max(s.floatingTerm, f.Term)
	if len(f.Reserved()) == 0 {
		drop(s, &s.floating, f.Network)
	} else {
		put(s, &s.floating, f.Network, &f)
	}
}

// checkFloating checks that n can use a, and that nothing else in the cluster does.
func (s *State) checkFloating(n *cluster.Network, a netip.Addr) error {
	pools, _ := poolsOf(n) // they were checked when they were added
	switch f := s.FloatingAt(a); {
	case !n.NAT:
		return cluster.Refuse(cluster.ErrInvalid,
			"network %s has no NAT, so it cannot have a floating address; "+
				"use 'vzcluster network create --overlay --nat'", n.Name)
	case !slices.ContainsFunc(pools, func(p *addressPool) bool { return p.prefix.Addr().Is4() == a.Is4() }):
		return cluster.Refuse(cluster.ErrInvalid,
			"network %s has no address pool in the address family of %s; add one with 'vzcluster network add-pool'",
			n.Name, a)
	case f != nil && f.Network != n.Key():
		return cluster.Refuse(cluster.ErrConflict, "%s is the floating address of network %s; choose another address",
			a, f.Network)
	case f != nil:
		return nil
	}
	if c := s.ContainerAt(a); c != nil && c.DHCPLeases != nil { // the pools cover all other addresses
		return cluster.Refuse(cluster.ErrConflict, "%s is an address of %s; choose a free address of the LAN", a,
			describeAsOwner(c))
	}
	for _, h := range s.Hosts() {
		if hasAddress(h, a) || slices.Contains(h.Addresses, a.String()) {
			return cluster.Refuse(cluster.ErrConflict, "%s is an address of host %q; choose a free address of the LAN",
				a, h.Name)
		}
	}
	for _, o := range s.Networks() {
		pools, _ := poolsOf(o)
		for _, p := range pools {
			if p.excludes(o, a) {
				return cluster.Refuse(cluster.ErrConflict,
					"%s belongs to the address pool %s of network %s; choose a free address of the LAN",
					a, p.prefix, o.Key())
			}
		}
	}
	return nil
}

func hasAddress(h *cluster.Host, a netip.Addr) bool {
	return addressesOf(map[string]*cluster.Host{"": h})[a] != ""
}

// excludes reports whether the pool of network n keeps a from being a floating address. Hosts route the whole prefix of
// a NAT or routed network to containers. Other pools share their prefix with the LAN.
func (p *addressPool) excludes(n *cluster.Network, a netip.Addr) bool {
	if !p.prefix.Contains(a) {
		return false
	}
	wholePrefix := n.NAT || n.Kind == cluster.NetworkRouted
	return wholePrefix || p.reserved(a) != "" || p.inRange(a)
}

// inRange reports whether a is in the range from which the pool assigns addresses.
func (p *addressPool) inRange(a netip.Addr) bool {
	return !a.Less(p.first) && !p.last.Less(a)
}

// checkNotFloating refuses something new that would use a floating address.
func (s *State) checkNotFloating(what string, uses func(netip.Addr) bool) error {
	for _, f := range s.FloatingAddresses() {
		if slices.ContainsFunc(f.Reserved(), uses) {
			return cluster.Refuse(cluster.ErrConflict, "%s conflicts with %s; choose another one", what, f)
		}
	}
	return nil
}

// ClaimFloating makes a host the holder of a floating address in the next term, and returns the *Floating. It fails
// with ErrStale unless Term and Addresses are the current ones, so a repetition fails too. Without addresses it deletes
// the record.
type ClaimFloating struct {
	Network   string       `json:"network"`
	Term      uint64       `json:"term"`
	Addresses []netip.Addr `json:"addresses"`
	Host      string       `json:"host"`
	Standby   string       `json:"standby,omitempty"`
	Yielded   bool         `json:"yielded,omitempty"` // the holder has stopped using the addresses in this term
}

func (c ClaimFloating) apply(s *State) (any, error) {
	old := s.floating[c.Network]
	if old == nil || old.Term != c.Term || !slices.Equal(old.Addresses, c.Addresses) {
		return nil, cluster.Refuse(cluster.ErrStale, "the floating address of network %s has changed since term %d",
			c.Network, c.Term)
	}

	forced := !c.Yielded && old.Holder != "" && old.Holder != c.Host
	entitled := !forced || c.Host == old.Standby
	if h := s.hosts[c.Host]; h == nil || h.Witness || !entitled {
		return nil, cluster.Refuse(cluster.ErrConflict, "host %q may not claim %s", c.Host, old)
	}
	if c.Standby != "" {
		if h := s.hosts[c.Standby]; h == nil || !h.TakesFloating() || c.Standby == c.Host {
			return nil, cluster.Refuse(cluster.ErrConflict, "host %q cannot be the standby of %s", c.Standby, old)
		}
	}

	f := *old
	f.Held = f.Addresses
	f.Holder = c.Host
	f.Standby = c.Standby
	f.Term = c.Term + 1
	if forced {
		f.Takeovers++
	}
	s.putFloating(f)

	e := cluster.TimelineEvent{
		Type: cluster.TypeFloatingMoved, Host: c.Host, Message: fmt.Sprintf("%s is on %s", &f, c.Host),
	}
	stayed := old.Holder == c.Host && old.Settled()
	switch {
	case len(f.Held) == 0 || stayed:
		return &f, nil
	case c.Yielded:
		e.Detail = "handed over by " + old.Holder
	case forced:
		e.Type = cluster.TypeFloatingTakenOver
		e.Detail = old.Holder + " did not renew its lease"
	}
	s.reported = append(s.reported, e)
	return &f, nil
}

// freeFloating lets any host claim the floating addresses whose holder and standby have both been removed.
func (s *State) freeFloating() {
	for _, f := range s.FloatingAddresses() {
		if f.Holder != "" && s.hosts[f.Holder] == nil && s.hosts[f.Standby] == nil {
			s.putFloating(cluster.Floating{Network: f.Network, Addresses: f.Addresses, Term: f.Term + 1})
		}
	}
}
