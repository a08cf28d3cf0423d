package cluster

import (
	"cmp"
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"strings"
)

// Floating is the floating address of a NAT network: at most one IPv4 and one IPv6 address on the hosts' LAN, which one
// host holds at a time. docs/internals/floating.md explains why two hosts never have it.
type Floating struct {
	Network   string       `json:"network"`             // its qualified name
	Addresses []netip.Addr `json:"addresses,omitempty"` // as requested, IPv4 first; empty: the holder must give them up
	Held      []netip.Addr `json:"held,omitempty"`      // those that the holder may use
	Holder    string       `json:"holder,omitempty"`    // empty: any host may claim it
	Standby   string       `json:"standby,omitempty"`   // takes over from the holder; empty: no host does
	Term      uint64       `json:"term"`                // grows with every claim, and is never used twice
	// Takeovers counts the moves without a hand-over, in which the newest connections may have been left behind.
	Takeovers int `json:"takeovers,omitempty"`
}

// Reserved returns the addresses that are requested or may still be in use.
func (f *Floating) Reserved() []netip.Addr {
	return slices.Compact(slices.SortedFunc(slices.Values(slices.Concat(f.Addresses, f.Held)), netip.Addr.Compare))
}

// Settled reports whether a host holds exactly the requested addresses.
func (f *Floating) Settled() bool { return f.Holder != "" && slices.Equal(f.Held, f.Addresses) }

// String names the addresses and the network in messages.
func (f *Floating) String() string {
	return fmt.Sprintf("the floating address %s of network %s", strings.Trim(fmt.Sprint(f.Reserved()), "[]"), f.Network)
}

// Floating returns the floating address of the network with a qualified name, or nil.
func (s *State) Floating(network string) *Floating { return s.floating[network] }

// FloatingAddresses returns those of all networks, sorted by network.
func (s *State) FloatingAddresses() []*Floating {
	return slices.SortedFunc(maps.Values(s.floating), func(a, b *Floating) int { return cmp.Compare(a.Network, b.Network) })
}

// FloatingOn returns a floating address whose holder or standby is the host, or nil. Such a host must stay on.
func (s *State) FloatingOn(host string) *Floating {
	for _, f := range s.FloatingAddresses() {
		if f.Holder == host || f.Standby == host {
			return f
		}
	}
	return nil
}

// FloatingAt returns the floating address that has reserved a, or nil.
func (s *State) FloatingAt(a netip.Addr) *Floating {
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
		if a = a.Unmap(); err != nil || !a.IsGlobalUnicast() || a.Zone() != "" {
			return nil, Refuse(ErrInvalid, "invalid floating address %q; use a free address of the hosts' LAN, without a prefix length", text)
		}
		if slices.ContainsFunc(all, func(o netip.Addr) bool { return o.Is4() == a.Is4() }) {
			return nil, Refuse(ErrInvalid, "a network can have one floating address per address family; leave out %s", a)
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
	f := *cmp.Or(s.floating[network], &Floating{Network: network, Term: s.floatingTerm + 1})
	if !slices.Equal(f.Addresses, addresses) {
		f.Addresses = addresses
		s.putFloating(f)
	}
}

// putFloating stores f, or deletes it if it has no address left.
func (s *State) putFloating(f Floating) {
	if s.floatingTerm = max(s.floatingTerm, f.Term); len(f.Reserved()) == 0 {
		drop(s, &s.floating, f.Network)
	} else {
		put(s, &s.floating, f.Network, &f)
	}
}

// checkFloating checks that n can use a, and that nothing else in the cluster does.
func (s *State) checkFloating(n *Network, a netip.Addr) error {
	pools, _ := n.parsePools() // they were checked when they were added
	switch f := s.FloatingAt(a); {
	case !n.NAT:
		return Refuse(ErrInvalid, "network %s has no NAT, so it cannot have a floating address; use an overlay with --nat", n.Name)
	case !slices.ContainsFunc(pools, func(p *addressPool) bool { return p.prefix.Addr().Is4() == a.Is4() }):
		return Refuse(ErrInvalid, "network %s has no pool in the address family of %s; add one with 'vzcluster network add-pool'", n.Name, a)
	case f != nil && f.Network != n.Key():
		return Refuse(ErrConflict, "%s is the floating address of network %s; choose another address", a, f.Network)
	case f != nil:
		return nil
	}
	for _, h := range s.Hosts() {
		if hasAddress(h, a) || slices.Contains(h.Addresses, a.String()) {
			return Refuse(ErrConflict, "%s is an address of host %q; choose a free address of the LAN", a, h.Name)
		}
	}
	for _, o := range s.Networks() {
		pools, _ := o.parsePools()
		for _, p := range pools {
			if p.excludes(o, a) {
				return Refuse(ErrConflict, "%s belongs to the pool %s of network %s; choose a free address of the LAN", a, p.prefix, o.Key())
			}
		}
	}
	return nil
}

func hasAddress(h *Host, a netip.Addr) bool { return addressesOf(map[string]*Host{"": h})[a] != "" }

// excludes reports whether the pool of network n keeps a from being a floating address. Hosts route the whole prefix of
// a NAT or routed network to containers. Other pools share their prefix with the LAN.
func (p *addressPool) excludes(n *Network, a netip.Addr) bool {
	return p.prefix.Contains(a) && (n.NAT || n.Kind == NetworkRouted || p.reserved(a) != "" || !a.Less(p.first) && !p.last.Less(a))
}

// checkNotFloating refuses something new that would use a floating address.
func (s *State) checkNotFloating(what string, uses func(netip.Addr) bool) error {
	for _, f := range s.FloatingAddresses() {
		if slices.ContainsFunc(f.Reserved(), uses) {
			return Refuse(ErrConflict, "%s conflicts with %s; choose another one", what, f)
		}
	}
	return nil
}

// ClaimFloating makes a host the holder of a floating address in the next term, and returns the *Floating. It fails with
// ErrStale unless Term and Addresses are the current ones, so a repetition fails too. Without addresses it deletes the
// record.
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
		return nil, Refuse(ErrStale, "the floating address of network %s has changed since term %d", c.Network, c.Term)
	}
	if h := s.hosts[c.Host]; h == nil || h.Witness || !c.Yielded && old.Holder != "" && c.Host != old.Holder && c.Host != old.Standby {
		return nil, Refuse(ErrConflict, "host %q may not claim %s", c.Host, old)
	}
	if h := s.hosts[c.Standby]; c.Standby != "" && (h == nil || !h.TakesFloating() || c.Standby == c.Host) {
		return nil, Refuse(ErrConflict, "host %q cannot be the standby of %s", c.Standby, old)
	}
	f, forced := *old, !c.Yielded && old.Holder != "" && old.Holder != c.Host
	if f.Held, f.Holder, f.Standby, f.Term = f.Addresses, c.Host, c.Standby, c.Term+1; forced {
		f.Takeovers++
	}
	s.putFloating(f)
	e := TimelineEvent{Type: TypeFloatingMoved, Host: c.Host, Message: fmt.Sprintf("%s is on %s", &f, c.Host)}
	switch {
	case len(f.Held) == 0 || old.Holder == c.Host && old.Settled():
		return &f, nil
	case c.Yielded:
		e.Detail = "handed over by " + old.Holder
	case forced:
		e.Type, e.Detail = TypeFloatingTakenOver, old.Holder+" did not renew its lease"
	}
	s.reported = append(s.reported, e)
	return &f, nil
}

// TakesFloating reports whether the host may become the holder or the standby of a floating address.
func (h *Host) TakesFloating() bool { return h != nil && !h.Witness && h.State == HostActive }

// freeFloating lets any host claim the floating addresses whose holder and standby have both been removed.
func (s *State) freeFloating() {
	for _, f := range s.FloatingAddresses() {
		if f.Holder != "" && s.hosts[f.Holder] == nil && s.hosts[f.Standby] == nil {
			s.putFloating(Floating{Network: f.Network, Addresses: f.Addresses, Term: f.Term + 1})
		}
	}
}
