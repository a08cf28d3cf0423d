package cluster

import (
	"slices"
	"strings"
)

// DefaultNetwork is the name of the network that init creates: the hosts' LAN, or an overlay with NAT.
const DefaultNetwork = "default"

// NIC is a network interface of a container.
type NIC struct {
	Index     int      `json:"index"`          // from 1
	Name      string   `json:"name"`           // inside the container
	Network   string   `json:"network"`        // its qualified name; empty: the default network
	MAC       string   `json:"mac"`            // in a request, empty: the cluster assigns one
	Addresses []string `json:"addresses"`      // CIDR notation
	DHCP      bool     `json:"dhcp,omitempty"` // its IPv4 address is leased from a DHCP server
}

// AllNICs returns a container's NICs, including eth0.
func (s *Spec) AllNICs() []NIC {
	first := NIC{Name: "eth0", Network: s.Network, MAC: s.MAC, Addresses: s.Addresses, DHCP: s.DHCP}
	return append([]NIC{first}, s.NICs...)
}

// NIC returns the interface with a name, and whether it exists.
func (s *Spec) NIC(name string) (NIC, bool) {
	for _, n := range s.AllNICs() {
		if n.Name == name {
			return n, true
		}
	}
	return NIC{}, false
}

// PutNIC replaces the interface that has the index of n. It does not change the list of NICs in place.
func (s *Spec) PutNIC(n NIC) {
	if n.Index == 0 {
		s.Network = n.Network
		s.MAC = n.MAC
		s.Addresses = n.Addresses
		s.DHCP = n.DHCP
	} else if i := slices.IndexFunc(s.NICs, func(o NIC) bool { return o.Index == n.Index }); i >= 0 {
		s.NICs = slices.Clone(s.NICs)
		s.NICs[i] = n
	}
}

// NICAt returns the NIC that has an index, if there is one.
func (c *Container) NICAt(index int) (NIC, bool) {
	for _, nic := range c.AllNICs() {
		if nic.Index == index {
			return nic, true
		}
	}
	return NIC{}, false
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
	Name    string      `json:"name"`
	Project string      `json:"project,omitempty"` // empty: the default project
	Kind    NetworkKind `json:"kind"`
	VLAN    int         `json:"vlan,omitempty"`   // vlan
	Bridge  string      `json:"bridge,omitempty"` // bridge
	VNI     int         `json:"vni,omitempty"`    // overlay
	// overlay; each container's host is its gateway and masquerades its traffic
	NAT   bool          `json:"nat,omitempty"`
	Pools []AddressPool `json:"pools"` // at most one IPv4 and one IPv6 pool

	Encrypted bool `json:"encrypted,omitempty"` // overlay; WireGuard carries it between the hosts
	MTU       int  `json:"mtu,omitempty"`       // of an encrypted overlay; the state chooses it
}

// PoolIndex returns the position in Pools of the one for IPv4 or for IPv6, or -1.
func (n *Network) PoolIndex(is4 bool) int {
	return slices.IndexFunc(n.Pools, func(p AddressPool) bool { return strings.Contains(p.Prefix, ":") != is4 })
}

// AllowsPublishedPorts reports whether hosts can forward ports into the network, as its members or gateways.
func (n *Network) AllowsPublishedPorts() bool {
	if n == nil {
		return false
	}
	if n.Kind == NetworkOverlay {
		return n.NAT
	}
	return n.Kind == NetworkLAN || n.Kind == NetworkRouted
}

// Describe names the network in messages.
func (n *Network) Describe() string {
	if n.Name == DefaultNetwork {
		return "the cluster"
	}
	return "network " + n.Name
}

// ExactNetwork turns the stored network of a NIC into a request for the same network, even if the container's project
// now has one of the same name.
func ExactNetwork(key string) string {
	if key == "" || key == DefaultNetwork || strings.Contains(key, "/") {
		return key
	}
	return DefaultProject + "/" + key
}

// Limits of network identifiers.
const (
	maxVLAN     = 4094
	DefaultVNI  = 999 // of the default network, if it is an overlay
	FirstVNI    = 1000
	maxVNI      = 1<<24 - 1
	MaxLinkName = 15
)

func (n *Network) Check() error {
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
		if n.Bridge == "" || len(n.Bridge) > MaxLinkName || strings.ContainsAny(n.Bridge, "/ :") {
			return Refuse(ErrInvalid, "invalid bridge name %q", n.Bridge)
		}
	case NetworkOverlay:
		if n.VNI < 0 || n.VNI > maxVNI {
			return Refuse(ErrInvalid, "invalid VXLAN ID %d; choose one up to %d, or omit it to get a free one",
				n.VNI, maxVNI)
		}
	case NetworkRouted:
	default:
		return Refuse(ErrInvalid, "invalid network kind %q; use vlan, bridge, overlay or routed", n.Kind)
	}

	strayVLAN := n.VLAN != 0 && n.Kind != NetworkVLAN
	strayBridge := n.Bridge != "" && n.Kind != NetworkBridge
	strayVNI := n.VNI != 0 && n.Kind != NetworkOverlay
	if strayVLAN || strayBridge || strayVNI {
		return Refuse(ErrInvalid,
			"the VLAN ID, bridge name or VXLAN ID does not match the network kind; give only one of them")
	}
	if n.NAT && n.Kind != NetworkOverlay {
		return Refuse(ErrInvalid,
			"only an overlay network can use NAT; for the hosts' LAN, set 'nat' in each host's agent.yaml")
	}
	if n.Encrypted && n.Kind != NetworkOverlay {
		return Refuse(ErrInvalid, "only an overlay network can be encrypted; use --overlay, or omit --encrypt")
	}
	return nil
}

// MaxNICs limits the interfaces of a container, including eth0.
const MaxNICs = 8
