package desired

import (
	"net/netip"
	"slices"

	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/network/host/object"
)

// Inputs holds all that the desired state depends on. Its maps and what it points to are replaced, never changed.
type Inputs struct {
	Config
	Owned      Owned
	Routes     *runtime.Routes    // nil: not known yet, so what an earlier agent has made for them stays
	Isolation  *runtime.Isolation // nil: likewise
	Containers map[int]*Container // the objects of any other container stay as they are
	// Raised says whether this host should have a floating address. Any other address stays as it is.
	Raised map[netip.Addr]bool
	// Fenced has the interface of each floating address whose fence is in force, so that rules may use the address.
	Fenced   map[netip.Addr]string
	External []string // the interfaces that lead to other machines

	Facts
}

// Config is the host's configuration, as in network.Config.
type Config struct {
	Bridge, Uplink string
	Address        netip.Prefix
	Local          netip.Addr
	Near           []netip.Prefix
	NAT            bool
}

// Owned records what the agent has taken over since the host booted. The kernel cannot tell that once it is deleted.
type Owned struct {
	Attachment runtime.Attachment // to which the next five fields refer
	Bridge     bool               // the agent has created it
	MAC        object.MAC
	MTU        int
	Addresses  []netip.Prefix // moved from the uplink to the bridge
	Routes     []object.Route // likewise

	Forwarding [2]bool  // the agent has turned it on, for IPv4 and IPv6
	Advertised []string // the interfaces that accepted IPv6 router advertisements before that
}

// Facts holds what is read from the kernel before a comparison.
type Facts struct {
	MTUs     map[string]int // of the bridge, the uplink and Underlay
	Underlay string         // the interface that has the address Local
	Outer    string         // the only port of an administrator's bridge that leads to other machines

	Overlays []string // the existing bridges of overlays

	Subnets map[netip.Addr]string // the interface on whose subnet each floating address is
	Gates   []Gate                // those that exist

	Routed       map[int][]netip.Addr // the addresses that are routed to each container
	Disconnected map[int]bool         // the containers that were cut off because they have lost their fence
}

// Gate is the fence of a floating address on an interface.
type Gate struct {
	Link    string
	Address netip.Addr
}

// Stage says how far the NICs of a container are connected.
type Stage string

// The stages.
const (
	Unplugged Stage = ""
	Prepared  Stage = "prepared" // their rules exist
	Held      Stage = "held"     // their ports exist too, outside of any bridge
	Open      Stage = "open"
)

// Container is what the agent has last asked for a container.
type Container struct {
	Stage   Stage
	NICs    []runtime.NIC
	MTUs    [runtime.MaxNICs]int // by NIC.Index; they stay as the container has got them
	Unknown bool                 // an earlier agent has left no record of its NICs
	Process Process              // zero: its NICs cannot be created
	Leased  bool                 // it must not be connected without a fence
	Left    bool                 // it runs on another host now

	StandIn  bool
	Diverted bool // the stand-in gets the frames
	Served   bool `json:"-"` // this process answers on the stand-in
}

// Process identifies the network namespace of a container.
type Process struct {
	PID       int
	Namespace uint64 // its inode number, because a PID is used again
}

// SetOpen gives the traffic to the container's own ports.
func (c *Container) SetOpen() {
	c.Stage = Open
	c.Diverted = false
	c.Left = false
}

// Plugged reports whether the container should have ports.
func (c *Container) Plugged() bool { return c.Stage == Held || c.Stage == Open }

// Reachable reports whether this host takes the container's traffic.
func (c *Container) Reachable() bool {
	connected := c.Stage == Open || c.StandIn
	return connected && !c.Left
}

// RoutedAddresses returns the addresses of its routed NICs.
func (c *Container) RoutedAddresses() (all []netip.Prefix) {
	for _, nic := range c.NICs {
		if nic.Segment.Routed {
			all = append(all, nic.Addresses...)
		}
	}
	return all
}

// routes returns empty routes while they are not known.
func (in *Inputs) routes() *runtime.Routes {
	if in.Routes == nil {
		return &runtime.Routes{}
	}
	return in.Routes
}

// users returns the containers that have a matching NIC, in order.
func (in *Inputs) users(match func(runtime.NIC) bool) []int {
	ids := []int{}
	for id, c := range in.Containers {
		if slices.ContainsFunc(c.NICs, match) {
			ids = append(ids, id)
		}
	}
	slices.Sort(ids)
	return ids
}
