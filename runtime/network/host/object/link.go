package object

import (
	"fmt"
	"net/netip"

	"github.com/vzcluster/vzcluster/runtime/network/host/drift"
)

// Link is an interface. In a wanted one, a zero MTU or MAC accepts any, and Down is false.
type Link struct {
	Name string
	Role Role
	Device
	Peer Peer // only used to create a veth pair

	Master      string
	MTU, MinMTU int
	MAC         MAC
	NoARP       bool
	Options     Options

	// Only existing interfaces have these.
	Down     bool
	Carrier  bool
	Disabled bool // it has carrier, but its bridge does not use it
	Dormant  bool // by its state, or by its mode when it next gets carrier
	Waiting  bool // it is dormant by its state
	Marked   bool // it has the alternative name by which it is found after a renaming
}

// Role says what the agent may do with an interface.
type Role int

// The roles.
const (
	Own      Role = iota // it is created and configured
	Optional             // it is configured if it exists
	Removed              // it is deleted
	Borrowed             // it belongs to the host, and only its place in a bridge is configured
)

// Device holds what only a new interface can change.
type Device struct {
	Type   string // as the kernel names it
	ID     int    // of a VLAN or a VXLAN
	Parent string // of a VLAN

	// Only a VXLAN has these.
	Local, Remote netip.Addr
	Port          int
	Learning      bool
	Encrypted     bool
}

// The types of interfaces.
const (
	Bridge = "bridge"
	Veth   = "veth"
	Tap    = "tun"
	VLAN   = "vlan"
	VXLAN  = "vxlan"
)

// Peer is the other end of a veth pair.
type Peer struct {
	Name string
	MAC  MAC
	PID  int // of a process in its network namespace; 0: the host's
}

// Options holds the switches of a bridge or of a bridge port.
type Options uint

// The options.
const (
	STP Options = 1 << iota
	ForwardDelay
	VLANFiltering
	MulticastSnooping

	Learning
	FloodUnicast
	FloodMulticast
	FloodBroadcast
	SuppressNeighbours
	Isolated
	Hairpin
	Locked
	ProxyARP
	BPDUGuard

	// DefaultPort holds the options of an interface that has just joined a bridge.
	DefaultPort = Learning | FloodUnicast | FloodMulticast | FloodBroadcast
)

// String returns the kind and the name.
func (l Link) String() string { return "interface " + l.Name }

// Need is what containers need of an interface, and only the administrator can provide. It must exist and be up.
type Need struct {
	Link       string
	Carrier    bool
	MTU        int // at least
	Containers []int
}

// Check returns the problem of the interface, which may be nil, and what to do about it. Both are empty if it has none.
func (n Need) Check(have *Link) (problem, advice string) {
	switch {
	case have == nil:
		return drift.Missing, "the agent has not created it; restore it, for example with ifup"
	case have.Down:
		return "is down", "the agent has not created it; bring it up"
	case n.Carrier && !have.Carrier:
		return "has no carrier", "check its cable and its switch port"
	case n.Carrier && have.Waiting:
		return "is dormant", "complete its 802.1X authentication, or run 'ip link set " + n.Link + " state up'"
	case have.MTU < n.MTU:
		return fmt.Sprintf("has the MTU %d", have.MTU),
			fmt.Sprintf("running containers need %d; raise the MTU, or restart them", n.MTU)
	}
	return "", ""
}
