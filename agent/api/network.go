package api

import (
	"github.com/vzcluster/vzcluster/cluster"
)

// Network describes a network that containers can attach to.
type Network struct {
	Name    string                `json:"name"`
	Project string                `json:"project"`
	Kind    cluster.NetworkKind   `json:"kind"`
	VLAN    int                   `json:"vlan,omitempty"`   // for kind vlan
	Bridge  string                `json:"bridge,omitempty"` // for kind bridge
	VNI     int                   `json:"vni,omitempty"`    // for kind overlay: the VXLAN ID
	NAT     bool                  `json:"nat,omitempty"`    // for kind overlay: each host is the gateway and masquerades
	Pools   []cluster.AddressPool `json:"pools"`            // at most one each for IPv4 and IPv6
}

// NewNetwork converts a stored network.
func NewNetwork(n *cluster.Network) Network {
	return Network{
		Name: n.Name, Project: cluster.ProjectName(n.Project), Kind: n.Kind, VLAN: n.VLAN, Bridge: n.Bridge, VNI: n.VNI, NAT: n.NAT, Pools: n.Pools,
	}
}

// Record converts n to its stored form.
func (n *Network) Record() cluster.Network {
	return cluster.Network{
		Name: n.Name, Project: cluster.StoredProject(n.Project), Kind: n.Kind, VLAN: n.VLAN, Bridge: n.Bridge, VNI: n.VNI, NAT: n.NAT, Pools: n.Pools,
	}
}
