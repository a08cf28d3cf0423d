package state

import (
	"cmp"
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"time"

	"github.com/vzcluster/vzcluster/cluster"
)

// requestAddresses returns the interface n of ct with the addresses of a comma-separated request. It keeps current
// addresses that the request covers. The address of a DHCP lease is left to UpdateDHCP.
func (s *State) requestAddresses(ct *cluster.Container, n cluster.NIC, ip string) (_ cluster.NIC, err error) {
	all := strings.Split(ip, ",")
	static := slices.DeleteFunc(slices.Clone(all), func(w string) bool { return strings.TrimSpace(w) == cluster.DHCP })
	have := n.StaticAddresses()

	n.DHCP = len(static) < len(all)
	n.Addresses = []string{}
	if len(static) > 0 {
		if n.Addresses, err = s.chooseAddresses(ct, n.Network, strings.Join(static, ","), have); err != nil {
			return n, err
		}
	}
	return n, s.checkDHCP(n)
}

// checkDHCP checks an interface that has only its static addresses.
func (s *State) checkDHCP(n cluster.NIC) error {
	if !n.DHCP {
		return nil
	}
	network, err := s.mustNetwork(n.Network)
	switch {
	case err != nil:
		return err
	case !network.Bridged():
		return cluster.Refuse(cluster.ErrInvalid, "cannot use DHCP in the %s network %s, which reaches no DHCP server "+
			"of the LAN; use auto, or a LAN, VLAN or bridge network", network.Kind, network.Name)
	case len(n.StaticAddresses()) < len(n.Addresses):
		return cluster.Refuse(cluster.ErrInvalid, "%s cannot have both DHCP and an IPv4 address of the address pool; "+
			"combine dhcp only with auto6 or IPv6 addresses", n.Name)
	}
	return nil
}

// GrantedLevel is the feature level of cluster.DHCPLease.Granted.
const GrantedLevel cluster.Level = 3

// ReportDHCP replaces the record of the interface with Lease.MAC, and returns nothing. Any host may extend a lease, and
// only the container's host may change it otherwise.
//
// It fails with ErrStale unless Was is the expiry of the current record, with ErrConflict if the cluster uses the
// address, and with ErrInvalid if no interface can use the address or the gateway.
type ReportDHCP struct {
	ID    int               `json:"id"`
	Host  string            `json:"host"`
	Was   time.Time         `json:"was,omitzero"`
	Lease cluster.DHCPLease `json:"lease"`
}

func (c ReportDHCP) apply(s *State) (any, error) {
	old, err := s.mustContainer(c.ID)
	if err != nil {
		return nil, err
	}
	now := c.Lease
	was, ok := old.DHCPLease(now.MAC)
	correctsDates := !now.Granted.IsZero() && was.IsMisdated(now.Granted)
	lastsLonger := now.Expires.After(was.Expires) || correctsDates
	extends := was.Address != "" && now.Address == was.Address && lastsLonger
	current := ok && was.Network == now.Network && was.Expires.Equal(c.Was)
	mayReport := c.Host == old.Host || extends
	switch {
	case !current || !mayReport:
		return nil, cluster.Refuse(cluster.ErrStale, "the DHCP lease of %s in %s has changed", now.MAC, old.Ref())
	case c.Host != old.Host:
		now = was
		now.Granted = c.Lease.Granted
		now.Renew = c.Lease.Renew
		now.Expires = c.Lease.Expires
		now.Error = ""
	case now.Address != "":
		if err := s.checkLease(c.ID, was, now); err != nil {
			return nil, err
		}
	}
	now.Error = cluster.Shorten(now.Error)
	ct := *old
	ct.DHCPLeases = slices.Clone(old.DHCPLeases)
	ct.DHCPLeases[slices.Index(old.DHCPLeases, was)] = now
	s.putContainer(&ct)
	return nil, nil
}

// checkLease checks the answer of a DHCP server, which knows nothing of the cluster's addresses.
func (s *State) checkLease(id int, was, now cluster.DHCPLease) error {
	p, _ := netip.ParsePrefix(now.Address)
	gateway, _ := netip.ParseAddr(now.Gateway)
	a := p.Addr()
	usable := func(a netip.Addr) bool { return a.Is4() && a.IsGlobalUnicast() }
	validAddress := usable(a) && p.Bits() != 0
	validGateway := now.Gateway == "" || usable(gateway)
	subnet := addressPool{prefix: p.Masked(), gateway: gateway}
	if !validAddress || !validGateway || subnet.reserved(a) != "" {
		return cluster.Refuse(cluster.ErrInvalid, "an interface cannot have the address %q with the gateway %q",
			now.Address, now.Gateway)
	}
	if had, _ := netip.ParsePrefix(was.Address); had.Addr() == a {
		return nil
	}
	who := s.leaseConflict(s.Network(now.Network), a)
	for o := range s.With(AllowsSources) {
		for _, word := range o.AllowedSources {
			if source, _ := cluster.ParseAllowedSource(word); o.ID != id && source.Takes(now) {
				who = "an allowed source of " + describeAsOwner(o)
			}
		}
	}
	if who != "" {
		return cluster.Refuse(cluster.ErrConflict, "the address %s is taken by %s", a, who)
	}
	return nil
}

// leaseConflict describes what keeps an interface in a network from leasing an address, or returns "". A free address
// of that network's own pool is no conflict, because the cluster allocates only addresses that no container has.
func (s *State) leaseConflict(own *cluster.Network, a netip.Addr) string {
	who := s.addressOwner(a)
	if f := s.FloatingAt(a); f != nil {
		who = fmt.Sprint(f)
	}
	for _, h := range s.Hosts() {
		if slices.Contains(h.Addresses, a.String()) {
			who = fmt.Sprintf("host %q", h.Name)
		}
	}
	for _, n := range s.Networks() {
		pools, _ := poolsOf(n) // they were checked when they were added
		for _, p := range pools {
			if !p.excludes(n, a) {
				continue
			}
			if n.Key() != own.Key() || p.reserved(a) != "" {
				who = cmp.Or(who, "the address pool of network "+n.Key())
			}
		}
	}
	return who
}

// dhcpEvents describes the changes of a container's DHCP leases.
func dhcpEvents(old, c *cluster.Container) (events []cluster.TimelineEvent) {
	for _, l := range c.DHCPLeases {
		was, _ := old.DHCPLease(l.MAC)
		failing := l.Error != ""
		wasFailing := was.Error != ""
		if l.Address == was.Address && failing == wasFailing {
			continue
		}

		switch {
		case failing:
			events = append(events, c.NewEvent(cluster.TypeDHCPFailed, l.Fault(), ""))
		case l.Address != "":
			events = append(events,
				c.NewEvent(cluster.TypeDHCPLeased, l.NIC+" has leased "+l.Address, "from "+l.Server))
		}
	}
	return events
}

// staticAddresses returns the addresses of a container without the leased ones.
func staticAddresses(c *cluster.Container) []netip.Addr {
	unleased := cluster.Container{Spec: c.Spec}
	unleased.UpdateDHCP()
	return unleased.BareAddresses()
}
