package state

import (
	"fmt"
	"net/netip"
	"slices"
	"strings"

	"github.com/vzcluster/vzcluster/cluster"
)

// addressPool is a parsed AddressPool.
type addressPool struct {
	prefix      netip.Prefix
	first, last netip.Addr // of the allocatable range
	gateway     netip.Addr // may be zero
	single      bool       // host routes (/32 or /128), so there is no network or broadcast address
}

func parsePool(a cluster.AddressPool) (*addressPool, error) {
	prefix, err := netip.ParsePrefix(a.Prefix)
	if err != nil {
		return nil, cluster.Refuse(cluster.ErrInvalid,
			"the address pool %q is not a network in CIDR notation, such as 10.77.0.0/16", a.Prefix)
	}
	p := &addressPool{prefix: prefix.Masked()}
	parts := []struct {
		what, text string
		to         *netip.Addr
		optional   bool
	}{
		{"first address", a.First, &p.first, false},
		{"last address", a.Last, &p.last, false},
		{"gateway", a.Gateway, &p.gateway, true},
	}
	for _, part := range parts {
		if part.text == "" && part.optional {
			continue
		}
		*part.to, err = netip.ParseAddr(part.text)
		if err != nil || !p.prefix.Contains(*part.to) {
			return nil, cluster.Refuse(cluster.ErrInvalid, "the %s %q of the address pool is not an address in %s",
				part.what, part.text, p.prefix)
		}
	}
	if p.last.Less(p.first) {
		return nil, cluster.Refuse(cluster.ErrInvalid, "the address pool ends at %s, before its first address %s",
			p.last, p.first)
	}
	return p, nil
}

func poolsOf(n *cluster.Network) ([]*addressPool, error) {
	var all []*addressPool
	for _, a := range n.Pools {
		p, err := parsePool(a)
		if err != nil {
			return nil, err
		}
		p.single = n.Kind == cluster.NetworkRouted
		all = append(all, p)
	}
	return all, nil
}

// bits returns the prefix length of a container's address.
func (p *addressPool) bits() int {
	if p.single {
		return p.prefix.Addr().BitLen()
	}
	return p.prefix.Bits()
}

// reserved returns why an address of the pool cannot be allocated, or "".
func (p *addressPool) reserved(a netip.Addr) string {
	small := !p.single && p.prefix.Bits() < a.BitLen()-1 // a /31 or /32 has neither network nor broadcast address
	switch {
	case a == p.gateway:
		return "the gateway"
	case small && a == p.prefix.Addr():
		return "the network's own address"
	case small && a.Is4() && !p.prefix.Contains(a.Next()):
		return "the broadcast address"
	}
	return ""
}

// addressOwner describes the host or container that has an address, or returns "".
func (s *State) addressOwner(a netip.Addr) string {
	if who := s.hostAddresses()[a]; who != "" {
		return who
	}
	return s.containers.addressOwner(a)
}

// addressesOf maps each host address to a description of its host.
func addressesOf(hosts map[string]*cluster.Host) map[netip.Addr]string {
	m := map[netip.Addr]string{}
	for _, h := range hosts {
		for _, text := range h.Endpoints() {
			if ap, err := netip.ParseAddrPort(text); err == nil {
				m[ap.Addr().Unmap()] = fmt.Sprintf("host %q", h.Name)
			}
		}
	}
	return m
}

// checkHostAddress refuses an address that a container has.
func (s *State) checkHostAddress(h *cluster.Host) error {
	for _, text := range h.Endpoints() {
		ap, err := netip.ParseAddrPort(text)
		if err != nil {
			continue
		}
		if who := s.containers.addressOwner(ap.Addr().Unmap()); who != "" {
			return cluster.Refuse(cluster.ErrConflict,
				"the address %s of host %q is used by %s; give the host another address", ap.Addr(), h.Name, who)
		}
	}
	return s.checkNotFloating(fmt.Sprintf("the address of host %q", h.Name),
		func(a netip.Addr) bool { return hasAddress(h, a) })
}

// checkNewHostAddress also refuses the address of another host. A member may take such an address, because the other
// host may have changed its own without reporting that yet.
func (s *State) checkNewHostAddress(h *cluster.Host) error {
	if err := s.checkHostAddress(h); err != nil {
		return err
	}
	for _, o := range s.hosts {
		if o.Name != h.Name && o.Address == h.Address && h.Address != "" {
			return cluster.Refuse(cluster.ErrConflict,
				"the address %s is already used by host %q; give host %q another address", h.Address, o.Name, h.Name)
		}
	}
	return nil
}

// allocate gives a new container its addresses, MAC, uid range and published ports.
func (s *State) allocate(ct *cluster.Container, ip string) (err error) {
	if ct.UIDBase, err = s.freeUIDs(); err != nil {
		return err
	}
	if err := ct.Firewall.Check(); err != nil {
		return err
	}
	if ct.Network, err = s.networkFor(ct.Project, ct.Network); err != nil {
		return err
	}
	mac := ct.MAC
	wanted := ct.NICs
	publish := ct.Ports
	ct.MAC = ""
	ct.NICs = nil
	ct.Ports = nil
	if ct.MAC, err = s.chooseMAC(ct, 0, mac); err != nil {
		return err
	}
	first, err := s.requestAddresses(ct, cluster.NIC{Name: "eth0", Network: ct.Network, MAC: ct.MAC}, ip)
	if err != nil {
		return err
	}
	ct.PutNIC(first)
	for _, n := range wanted {
		if err := s.addNIC(ct, n); err != nil {
			return err
		}
	}
	if err := s.setExceptions(nil, ct); err != nil {
		return err
	}
	return SetContainer{Publish: publish}.setPorts(s, ct)
}

// Keywords in address requests.
const (
	autoAddress  = "auto"  // one free address from each pool
	autoAddress4 = "auto4" // one from the IPv4 pool
	autoAddress6 = "auto6"
	noAddress    = "none"
)

// addressChooser collects the addresses of one NIC.
type addressChooser struct {
	s      *State
	pools  []*addressPool
	keep   []string // current addresses of the NIC, which may be requested again
	chosen []netip.Prefix
	others []netip.Addr // of the container's other NICs, not yet recorded
}

// chooseAddresses resolves a comma-separated request to addresses in CIDR notation. It keeps current addresses that the
// request covers.
func (s *State) chooseAddresses(ct *cluster.Container, network, ip string, have []string) ([]string, error) {
	n, err := s.mustNetwork(network)
	if err != nil {
		return nil, err
	}
	pools, err := poolsOf(n)
	switch {
	case err != nil:
		return nil, err
	case ip == noAddress, ip == "" && len(pools) == 0:
		return []string{}, nil
	case len(pools) == 0:
		return nil, cluster.Refuse(cluster.ErrInvalid,
			"%s has no address pool; use --ip none, or add one with 'vzcluster network add-pool'", n.Describe())
	case ip == "":
		ip = autoAddress
	}
	c := &addressChooser{s: s, pools: pools, keep: have, others: ct.BareAddresses()}
	for word := range strings.SplitSeq(ip, ",") {
		if err := c.choose(strings.TrimSpace(word)); err != nil {
			return nil, err
		}
	}
	return c.texts(), nil
}

// similarAddresses returns a request for addresses like those of a NIC: the same ones if keep is set and they are
// available, and otherwise free ones of their families.
func (s *State) similarAddresses(n cluster.NIC, keep bool) []string {
	available := func(word string) bool {
		_, err := s.chooseAddresses(&cluster.Container{}, n.Network, word, nil)
		return err == nil
	}
	var kept, others []string
	if network := s.Network(n.Network); n.DHCP && network != nil && network.Bridged() {
		kept = []string{cluster.DHCP}
	} else if n.DHCP && available(autoAddress4) {
		others = []string{autoAddress4}
	}
	for _, text := range n.StaticAddresses() {
		p, err := netip.ParsePrefix(text)
		auto := autoAddress6
		if p.Addr().Is4() {
			auto = autoAddress4
		}
		if keep && err == nil && available(p.Addr().String()) {
			kept = append(kept, p.Addr().String())
		} else if available(auto) {
			others = append(others, auto)
		}
	}
	if len(kept)+len(others) == 0 {
		return []string{noAddress}
	}
	return append(kept, others...)
}

// addAddresses returns the NIC's current addresses plus the requested ones.
func (s *State) addAddresses(network string, have, words []string) ([]string, error) {
	n, err := s.mustNetwork(network)
	if err != nil {
		return nil, err
	}
	pools, err := poolsOf(n)
	if err != nil {
		return nil, err
	}
	c := &addressChooser{s: s, pools: pools}
	for _, text := range have {
		if p, err := netip.ParsePrefix(text); err == nil {
			c.chosen = append(c.chosen, p)
		}
	}
	for _, word := range words {
		if word == noAddress {
			return nil, cluster.Refuse(cluster.ErrInvalid,
				"cannot add the address none; use --ip none to remove all addresses")
		}
		if err := c.choose(word); err != nil {
			return nil, err
		}
	}
	return c.texts(), nil
}

// dropAddresses returns the NIC's addresses without the given ones.
func dropAddresses(ct *cluster.Container, have, words []string) ([]string, error) {
	left := slices.Clone(have)
	for _, word := range words {
		i := slices.IndexFunc(left, func(text string) bool { return text == word || strings.HasPrefix(text, word+"/") })
		if i < 0 {
			return nil, cluster.Refuse(cluster.ErrInvalid,
				"%s does not have the address %s; 'vzcluster show %s' lists its addresses", ct.Ref(), word, ct.Key())
		}
		left = slices.Delete(left, i, i+1)
	}
	return left, nil
}

func (c *addressChooser) texts() []string {
	out := make([]string, len(c.chosen))
	for i, p := range c.chosen {
		out[i] = p.String()
	}
	return out
}

// choose adds the addresses for one keyword or literal address.
func (c *addressChooser) choose(word string) error {
	switch word {
	case autoAddress, autoAddress4, autoAddress6:
		return c.auto(word)
	case noAddress:
		return cluster.Refuse(cluster.ErrInvalid, "cannot combine none with addresses")
	}
	if len(c.chosen) >= maxAddresses {
		return cluster.Refuse(cluster.ErrInvalid, "a network interface can have at most %d addresses", maxAddresses)
	}
	pool := c.pools[0]
	if a, err := parseAddress(word); err == nil {
		for _, p := range c.pools {
			fallback := p.prefix.Addr().Is4() == a.Is4() && !pool.prefix.Contains(a)
			if p.prefix.Contains(a) || fallback {
				pool = p
			}
		}
	}
	addr, err := pool.check(word, c.owner)
	if err != nil {
		return err
	}
	return c.add(pool, addr)
}

// maxAddresses limits the addresses of a NIC, because each needs several firewall rules.
const maxAddresses = 32

func (c *addressChooser) add(p *addressPool, a netip.Addr) error {
	prefix := netip.PrefixFrom(a, p.bits())
	if slices.Contains(c.chosen, prefix) {
		return cluster.Refuse(cluster.ErrInvalid, "the address %s is already assigned, or was given twice", a)
	}
	c.chosen = append(c.chosen, prefix)
	return nil
}

// owner describes who else has an address, or returns "".
func (c *addressChooser) owner(a netip.Addr) string {
	for _, text := range c.keep {
		if p, err := netip.ParsePrefix(text); err == nil && p.Addr() == a {
			return ""
		}
	}
	if who := c.s.addressOwner(a); who != "" {
		return who
	}
	if slices.Contains(c.others, a) {
		return "another of its network interfaces"
	}
	return ""
}

func (c *addressChooser) auto(word string) error {
	found := false
	for _, p := range c.pools {
		v4 := p.prefix.Addr().Is4()
		if word == autoAddress4 && !v4 {
			continue
		}
		if word == autoAddress6 && v4 {
			continue
		}

		found = true
		a, ok := c.existing(p)
		if !ok {
			var err error
			if a, err = c.s.lowestFree(p, c.taken); err != nil {
				return err
			}
		}
		if err := c.add(p, a); err != nil {
			return err
		}
	}
	if !found {
		return cluster.Refuse(cluster.ErrInvalid,
			"the network has no address pool for %s; add one with 'vzcluster network add-pool'", word)
	}
	return nil
}

// existing returns a current address of the NIC in the pool that is not chosen yet.
func (c *addressChooser) existing(pool *addressPool) (netip.Addr, bool) {
	for _, text := range c.keep {
		if p, err := netip.ParsePrefix(text); err == nil && pool.prefix.Contains(p.Addr()) &&
			!slices.Contains(c.chosen, p) {
			return p.Addr(), true
		}
	}
	return netip.Addr{}, false
}

// taken reports whether the container already has an address, or is about to get it.
func (c *addressChooser) taken(a netip.Addr) bool {
	return slices.Contains(c.others, a) ||
		slices.ContainsFunc(c.chosen, func(p netip.Prefix) bool { return p.Addr() == a })
}

// parseAddress reads an address with or without its prefix length.
func parseAddress(text string) (netip.Addr, error) {
	if p, err := netip.ParsePrefix(text); err == nil {
		return p.Addr(), nil
	}
	return netip.ParseAddr(text)
}

func (p *addressPool) check(text string, taken func(netip.Addr) string) (netip.Addr, error) {
	addr, err := netip.ParseAddr(text)
	if err != nil {
		prefix, perr := netip.ParsePrefix(text)
		if perr != nil {
			return addr, cluster.Refuse(cluster.ErrInvalid, "invalid IP address %q; use auto, none or an address in %s",
				text, p.prefix)
		}
		if prefix.Bits() != p.bits() {
			return addr, cluster.Refuse(cluster.ErrInvalid,
				"%s has the wrong prefix length; the address pool's network is %s", text, p.prefix)
		}
		addr = prefix.Addr()
	}
	switch {
	case !p.prefix.Contains(addr):
		return addr, cluster.Refuse(cluster.ErrInvalid,
			"%s is not in the address pool's network %s; choose an address in it, or auto", addr, p.prefix)
	case p.reserved(addr) != "":
		return addr, cluster.Refuse(cluster.ErrInvalid, "%s is %s of the address pool; choose another address, or auto",
			addr, p.reserved(addr))
	case addr.Less(p.first) || p.last.Less(addr):
		return addr, cluster.Refuse(cluster.ErrInvalid,
			"%s is outside the container address range %s to %s; choose an address in it, or auto", addr,
			p.first, p.last)
	case taken(addr) != "":
		return addr, cluster.Refuse(cluster.ErrConflict,
			"the address %s is taken by %s; choose another address, or auto", addr, taken(addr))
	}
	return addr, nil
}

// ContainerAt returns the container that has an address, or nil.
func (s *State) ContainerAt(a netip.Addr) *cluster.Container {
	if id, ok := s.containers.addresses.get(a.AsSlice()); ok {
		return s.containers.get(id)
	}
	return nil
}
