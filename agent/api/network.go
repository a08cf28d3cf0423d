package api

import (
	"github.com/vzcluster/vzcluster/cluster"
)

// Network describes a network that containers can attach to.
type Network struct {
	Name    string              `json:"name"`
	Project string              `json:"project"`
	Kind    cluster.NetworkKind `json:"kind"`
	VLAN    int                 `json:"vlan,omitempty"`   // for kind vlan
	Bridge  string              `json:"bridge,omitempty"` // for kind bridge
	VNI     int                 `json:"vni,omitempty"`    // for kind overlay: the VXLAN ID
	// for kind overlay: each host is the gateway and masquerades
	NAT   bool                  `json:"nat,omitempty"`
	Pools []cluster.AddressPool `json:"pools"` // at most one each for IPv4 and IPv6

	Floating *Floating `json:"floating,omitempty"` // with NAT

	// for kind overlay: WireGuard carries it between the hosts; always set if the default network is encrypted
	Encrypted bool `json:"encrypted,omitempty"`
	MTU       int  `json:"mtu,omitempty"` // of an encrypted overlay, in bytes; ignored in a request
}

// Floating is the address on the hosts' LAN at which a NAT network's published ports answer, and from which its
// outgoing connections come. One host holds it at a time.
type Floating struct {
	Addresses []string `json:"addresses"`         // at most one each for IPv4 and IPv6
	Host      string   `json:"host,omitempty"`    // holds them; ignored in a request
	Standby   string   `json:"standby,omitempty"` // takes over if that host fails; ignored in a request
}

// PoolChange replaces the address pool that a network has for an address family. If Prefix is empty or unchanged, empty
// fields keep their values. With another one, they get defaults.
type PoolChange struct {
	Prefix  string `json:"prefix,omitempty"`
	First   string `json:"first,omitempty"`
	Last    string `json:"last,omitempty"`
	Gateway string `json:"gateway,omitempty"` // "none" removes it
	DryRun  bool   `json:"dry_run,omitempty"`
}

// Renumbering describes what a PoolChange does.
type Renumbering struct {
	Network   Network         `json:"network"`
	Addresses []AddressChange `json:"addresses"` // all in that address pool
	// Outdated describes the name servers, firewall rules and allowed sources that still name a former address, and the
	// containers that get the change later.
	Outdated []string `json:"outdated,omitempty"`
}

// AddressChange describes one address of a container, in CIDR notation. Was and Is may be equal.
type AddressChange struct {
	Container string `json:"container"`
	NIC       string `json:"nic"`
	Was       string `json:"was"`
	Is        string `json:"is"`
}

// FloatingRequest replaces the floating addresses of a network.
type FloatingRequest struct {
	Addresses []string `json:"addresses,omitempty"` // empty: remove them
}

// WithFloating returns n with the floating address f, which may be nil.
func (n Network) WithFloating(f *cluster.Floating) Network {
	if f != nil && len(f.Addresses) > 0 {
		n.Floating = &Floating{Host: f.Holder, Standby: f.Standby}
		for _, a := range f.Addresses {
			n.Floating.Addresses = append(n.Floating.Addresses, a.String())
		}
	}
	return n
}

// NewNetwork converts a stored network.
func NewNetwork(n *cluster.Network) Network {
	return Network{
		Name: n.Name, Project: cluster.ProjectName(n.Project), Kind: n.Kind, VLAN: n.VLAN, Bridge: n.Bridge, VNI: n.VNI,
		NAT: n.NAT, Pools: n.Pools, Encrypted: n.Encrypted, MTU: n.MTU,
	}
}

// Record converts n to its stored form.
func (n *Network) Record() cluster.Network {
	return cluster.Network{
		Name: n.Name, Project: cluster.StoredProject(n.Project), Kind: n.Kind, VLAN: n.VLAN, Bridge: n.Bridge,
		VNI: n.VNI, NAT: n.NAT, Pools: n.Pools, Encrypted: n.Encrypted, MTU: n.MTU,
	}
}
