package runtime

import "net/netip"

// Isolation tells a host whom containers may reach. It describes the containers of all hosts, so a migration does not
// change it.
type Isolation struct {
	// Groups is empty if all containers may reach each other.
	Groups []Group
	// Containers holds the addresses of all containers, except those in closed overlays.
	Containers []netip.Addr
	// Pools holds the ranges from which the cluster allocates those addresses. Containers behind NAT cannot reach the
	// unknown addresses in them. It is empty if that is not needed.
	Pools             []AddressRange
	FirstMAC, LastMAC string   // the range of the MAC addresses that the cluster assigns; empty: none
	ChosenMACs        []string // the MAC addresses of containers outside of that range
	// Unfiltered holds the NICs that may send from any MAC address. Only ID and Index are set.
	Unfiltered []Member

	Hosts        []netip.Addr // all addresses of all hosts
	ClusterPorts []Port       // containers cannot reach these on any host
	Filters      []PortFilter
	Closed       []int // VNIs of the overlays without NAT, in which the host serves only DNS
}

// Group is a set of NICs that are isolated from all others, except from its peers and along one-way links.
type Group struct {
	Name    string
	Members []Member
	Peers   []string // names of other groups
	// Reaches names the groups that get the members' TCP connections and pings, and may only answer them.
	Reaches []string
}

// Member is a NIC in a Group.
type Member struct {
	ID, Index int
	MAC       string
	Addresses []netip.Addr // empty in a closed overlay
}

// AddressRange is an inclusive range of addresses.
type AddressRange struct{ First, Last netip.Addr }

// Port is a TCP or UDP port.
type Port struct {
	Proto  byte
	Number uint16
}

// PortFilter applies a container's firewall to the clients of a published port, before NAT hides their addresses.
type PortFilter struct {
	Port                     // on the hosts
	To      []netip.AddrPort // the container's port at each of its addresses
	Clients []FirewallRule   // only Peer and Deny count; the first match decides
}

// Resolver returns the address at which containers in an overlay reach the DNS server of their host. It is the same on
// every host.
func Resolver(v4 bool) netip.Addr {
	if v4 {
		return netip.AddrFrom4([4]byte{169, 254, 1, 53})
	}
	return netip.AddrFrom16([16]byte{0: 0xfd, 1: 0x76, 2: 0x7a, 3: 0x63, 15: 0x53})
}

// Zone is what the DNS server shows to one client.
type Zone struct {
	Client  int                            // the CTID, to which the limits of the server apply
	Lookup  func(name string) []netip.Addr // empty if the name is unknown
	Reverse func(a netip.Addr) string      // the name that has an address, or ""
	Private func(a netip.Addr) bool        // whether the upstream servers must not be asked for its name
	Forward bool                           // other queries go to the upstream servers
}
