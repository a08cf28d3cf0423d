package cluster

import (
	"net/netip"
	"slices"
	"strings"
	"time"
)

// DHCP is the word in a request for addresses that takes the IPv4 address from the network's DHCP server.
const DHCP = "dhcp"

// DHCPWait limits how long a start or a change waits for the answer of a DHCP server.
const DHCPWait = 20 * time.Second

// DHCPLease is what a DHCP server has granted to an interface. The times are from the host that asked.
type DHCPLease struct {
	NIC     string    `json:"nic"`               // the name of the interface
	Network string    `json:"network,omitempty"` // as in the interface
	MAC     string    `json:"mac"`
	Address string    `json:"address,omitempty"` // in CIDR notation; empty: it has no lease
	Gateway string    `json:"gateway,omitempty"`
	Server  string    `json:"server,omitempty"`
	Renew   time.Time `json:"renew,omitzero"` // when the renewal is due
	Expires time.Time `json:"expires,omitzero"`
	Epoch   uint64    `json:"epoch,omitempty"` // of the container when its host last finished asking; 0: it has not
	Error   string    `json:"error,omitempty"` // why the last request failed

	Granted time.Time `json:"granted,omitzero" since:"3"` // when the last successful request was sent
}

// IsMisdated reports whether the times of the lease are from a clock that was ahead of now.
func (l DHCPLease) IsMisdated(now time.Time) bool { return IsInFuture(l.Granted, now) }

// Cleared returns the record of the same interface without a lease.
func (l DHCPLease) Cleared() DHCPLease { return DHCPLease{NIC: l.NIC, Network: l.Network, MAC: l.MAC} }

// Expired reports whether the interface still has the address of a lease that has ended.
func (l DHCPLease) Expired(now time.Time) bool { return l.Address != "" && !now.Before(l.Expires) }

// Fault tells the user what has failed, or returns "".
func (l DHCPLease) Fault() string {
	switch {
	case l.Error == "":
		return ""
	case l.Address == "":
		return l.NIC + " has no IPv4 address: " + l.Error
	}
	return "the DHCP lease of " + l.NIC + " was not renewed: " + l.Error
}

// DHCPLease returns the record of the interface with a MAC address, and whether that interface uses DHCP.
func (s *Status) DHCPLease(mac string) (DHCPLease, bool) {
	if i := slices.IndexFunc(s.DHCPLeases, func(l DHCPLease) bool { return l.MAC == mac }); i >= 0 {
		return s.DHCPLeases[i], true
	}
	return DHCPLease{}, false
}

// DHCPFault joins the faults of all DHCP leases.
func (s *Status) DHCPFault() string {
	var all []string
	for _, l := range s.DHCPLeases {
		if l.Error != "" {
			all = append(all, l.Fault())
		}
	}
	return strings.Join(all, "; ")
}

// AwaitsDHCP reports whether the container's host has yet to ask for a lease, or to confirm one for this start.
func (s *Status) AwaitsDHCP(now time.Time) bool {
	return slices.ContainsFunc(s.DHCPLeases, func(l DHCPLease) bool { return l.Epoch < s.Epoch || l.Expired(now) })
}

// UpdateDHCP gives each interface that uses DHCP one record, and the address of that record. A lease belongs to a MAC
// address in a network, so it ends if either changes. UpdateDHCP changes no list in place.
func (c *Container) UpdateDHCP() {
	var leases []DHCPLease
	for _, n := range c.AllNICs() {
		if !n.DHCP {
			continue
		}
		l, _ := c.DHCPLease(n.MAC)
		if l.Network != n.Network {
			l = DHCPLease{}
		}
		l.NIC = n.Name
		l.Network = n.Network
		l.MAC = n.MAC
		n.Addresses = n.StaticAddresses()
		if l.Address != "" {
			n.Addresses = slices.Insert(n.Addresses, 0, l.Address)
		}
		c.PutNIC(n)
		leases = append(leases, l)
	}
	c.DHCPLeases = leases
}

// Takes reports whether the source is a part of the subnet of a lease that contains its address. A source that covers
// the whole subnet is that of a router.
func (a AllowedSource) Takes(l DHCPLease) bool {
	p, err := netip.ParsePrefix(l.Address)
	return err == nil && a.Prefix.Contains(p.Addr()) && a.Prefix.Bits() > p.Bits()
}

// StaticAddresses returns the addresses of the interface without the leased one, in a new list.
func (n NIC) StaticAddresses() []string {
	return slices.DeleteFunc(append([]string{}, n.Addresses...),
		func(a string) bool { return n.DHCP && strings.Contains(a, ".") })
}

// AddressRequest returns the words that request the addresses of the interface again. It is empty if there are none.
func (n NIC) AddressRequest() []string {
	if n.DHCP {
		return append([]string{DHCP}, n.StaticAddresses()...)
	}
	return n.Addresses
}
