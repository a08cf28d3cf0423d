package runtime

import (
	"context"
	"io"
	"net/netip"
	"os"
	"slices"
	"time"
)

// MaxNICs is the maximum number of network interfaces of a container.
const MaxNICs = 8

// NIC is a network interface of a container.
type NIC struct {
	Index     int    // 0 to MaxNICs-1; stable when other NICs are added or removed
	Name      string // in the container, such as "eth0"
	MAC       string
	Addresses []netip.Prefix
	Gateways  []netip.Addr // default routes, at most one of IPv4 and one of IPv6
	Segment   Segment
	Rates     Rates
	Firewall  *Firewall // nil: all traffic is allowed

	ServesDHCP bool `json:",omitempty"` // it may act as a DHCP server or relay
	// Sources holds further source addresses of its IP packets. Claims holds those of them for which it may also
	// answer ARP and neighbour solicitations.
	Sources, Claims []netip.Prefix `json:",omitempty"`
	Unfiltered      bool           `json:",omitempty"` // it has no source filter, so it may send any frame
}

// HasOwnAddresses reports whether the container may give the NIC addresses that the cluster does not know.
func (n NIC) HasOwnAddresses() bool { return n.Unfiltered || len(n.Claims) > 0 }

// MayClaim reports whether an address is among the Claims.
func (n NIC) MayClaim(a netip.Addr) bool {
	return slices.ContainsFunc(n.Claims, func(p netip.Prefix) bool { return p.Contains(a) })
}

// DropReason says why the source filter drops a frame.
type DropReason string

// The reasons.
const (
	DropMAC        DropReason = "mac"         // it has another source MAC address
	DropSource     DropReason = "source"      // it has another source IP address
	DropClaim      DropReason = "claim"       // it is an ARP frame or a neighbour advertisement for another address
	DropDHCPServer DropReason = "dhcp-server" // it is from a DHCP server or relay
	DropRouter     DropReason = "router"      // it is an IPv6 router advertisement or redirect
	DropProtocol   DropReason = "protocol"    // it has a VLAN tag, is neither IP nor ARP, or lacks a header
)

// Drop counts the frames of a NIC that the source filter has dropped for one reason since the container arrived on this
// host.
type Drop struct {
	Index   int // of the NIC
	Reason  DropReason
	Frames  int64
	Address netip.Addr // for DropSource and DropClaim: that of a recent frame; zero: unknown
}

// Segment is a network that connects NICs across hosts. The zero value is the host's configured bridge.
type Segment struct {
	Bridge string // an existing bridge of the host
	VLAN   int    // a VLAN of the hosts' LAN
	VNI    int    // a VXLAN between the hosts
	Routed bool   `json:",omitempty"` // a point-to-point link to the host, which routes

	Encrypted bool `json:",omitempty"` // the VXLAN passes through WireGuard
	MTU       int  `json:",omitempty"` // of an encrypted VXLAN
}

// HasIPv6 reports whether one of the prefixes is of IPv6.
func HasIPv6(addrs []netip.Prefix) bool {
	return slices.ContainsFunc(addrs, func(p netip.Prefix) bool { return p.Addr().Is6() })
}

// Router returns the gateway address of routed NICs. It is the same on every host.
func Router(v4 bool) netip.Addr {
	if v4 {
		return netip.AddrFrom4([4]byte{169, 254, 1, 1})
	}
	return netip.AddrFrom16([16]byte{0: 0xfe, 1: 0x80, 15: 1})
}

// Routes tells a host how to reach containers on other hosts.
type Routes struct {
	Segments []Segment           `json:",omitempty"` // of all networks
	Overlays map[int][]RemoteNIC // NICs on other hosts, by VNI
	Hosts    []netip.Addr        // the other hosts, from which overlay frames are accepted
	Self     Gateway             // this host
	Gateways []Gateway           // the other hosts, if an overlay has NAT
	Forwards []Forward
	Routed   []netip.Prefix // addresses that are resolved on the LAN unless they are local
	Exits    []Egress
	Floating []Floating     `json:",omitempty"`
	Pools    []AddressRange // the addresses of containers, whom a published port always masquerades
	// OverlayPools holds the pools in which the host answers at Resolver, by VNI.
	OverlayPools map[int][]netip.Prefix

	Encrypted map[int]int     `json:",omitempty"` // the MTU of each encrypted overlay, by VNI
	Peers     []WireGuardPeer `json:",omitempty"` // the other hosts that have a key, if an overlay is encrypted
}

// Overlay returns the segment of the overlay with a VNI.
func (r Routes) Overlay(vni int) Segment {
	mtu, encrypted := r.Encrypted[vni]
	return Segment{VNI: vni, Encrypted: encrypted, MTU: mtu}
}

// WireGuardFeature is the name of WireGuard among the features of a kernel.
const WireGuardFeature = "WireGuard"

// WireGuardPeer is another host that carries encrypted overlays.
type WireGuardPeer struct {
	Key     string // its public key, in base64
	Address netip.Addr
}

// WireGuard is the tunnel through which a host sends the packets of encrypted overlays. HostNetwork sets it up.
type WireGuard interface {
	// Check returns why the host cannot use the tunnel, or nil.
	Check() error
	// PublicKey returns the host's key in base64. It creates a key pair if there is none.
	PublicKey() (string, error)
	// OverlayMTU returns the largest MTU for containers that suits the host's interface.
	OverlayMTU() int
	// Remove deletes the tunnel, but not the key (idempotent).
	Remove() error
}

// Egress is the source NAT of a network: the host masquerades what containers send to addresses outside of the pool.
type Egress struct {
	VNI         int // overlay in which the host has the gateway address; 0: the LAN, if NAT is enabled
	Pool        netip.Prefix
	First, Last netip.Addr // the range that only containers use
	Gateway     netip.Addr
	// Exit is the Gateway.MAC of the host that translates all outgoing flows of an overlay; empty: each container's
	// host.
	Exit string `json:",omitempty"`
}

// RemoteNIC is a NIC in an overlay on another host.
type RemoteNIC struct {
	ID, Index int
	MAC       string
	Addresses []netip.Addr
	Host      netip.Addr
}

// Forward forwards a port of this host to another address.
type Forward struct {
	Proto byte
	Port  uint16
	To    netip.AddrPort
	// Link is set if the container's answers to the clients outside of this prefix pass this host. Those clients then
	// keep their address.
	Link netip.Prefix
}

// Firewall filters the traffic of a NIC. The first matching rule decides.
type Firewall struct {
	DenyIn, DenyOut bool // the policy if no rule matches
	Rules           []FirewallRule
}

// FirewallRule matches connections by their first packet. Replies are allowed automatically.
type FirewallRule struct {
	Out         bool // outgoing instead of incoming traffic
	Deny        bool
	Proto       byte         // IP protocol: TCP, UDP or ICMP (includes ICMPv6); 0: all
	First, Last uint16       // destination ports; 0: all
	Peer        netip.Prefix // remote addresses; the zero value matches all
	Hosts       bool         `json:",omitempty"` // the remote address must be one of Isolation.Hosts
}

// Denials is what the firewall of a container has dropped since the container arrived on this host.
type Denials struct {
	Packets map[FirewallRule]int64 // a policy is a rule that matches everything
	Log     []Denial               // the oldest first
}

// Denial is the last logged packet of a flow. From is its sender.
type Denial struct {
	FlowEnd
	At   time.Time
	Out  bool
	Rule FirewallRule // zero: it was removed
}

// Rates limits the bandwidth of a NIC in bytes per second. Zero means no limit.
type Rates struct{ In, Out int64 } // as seen from the container

// Traffic counts the bytes and packets of a container's NICs since it arrived on this host. Local counts the networks
// that are configured as near, and Outside all others.
type Traffic struct {
	LocalIn, LocalInPackets, LocalOut, LocalOutPackets         int64
	OutsideIn, OutsideInPackets, OutsideOut, OutsideOutPackets int64
}

// Network is the complete network adapter of a host.
type Network interface {
	HostNetwork
	Ports
	NetworkTransfer
}

// HostNetwork manages the bridge, routes and rules that all containers share.
type HostNetwork interface {
	// Setup creates the bridge and the shared rules (idempotent).
	Setup(ctx context.Context) error
	// SetRoutes replaces the host's routes to containers (idempotent).
	SetRoutes(r Routes) error
	// Isolate replaces the rules that say whom containers may reach (idempotent).
	Isolate(i Isolation) error
	// BeforeConnect sets a function that runs before the NICs of a container are prepared or changed. Its error fails
	// that operation.
	BeforeConnect(f func() error)
	// Traffic returns the traffic counters of a container.
	Traffic(id int) (Traffic, error)
	// Drops returns what the source filter has dropped, by CTID. It omits counts of zero.
	Drops() (map[int][]Drop, error)
	// Denials returns what the firewalls of a container's NICs have dropped.
	Denials(id int, nics []NIC) (Denials, error)
}

// Ports connects the network interfaces of containers to the host.
type Ports interface {
	// Prepare does in advance the work of Plug that needs no namespace. Unplug undoes it.
	Prepare(id int, nics []NIC) error
	// Plug creates the NICs, with their addresses and routes, in the network namespace of process pid. It also brings
	// lo up and disables MPTCP. With hold, the ports stay out of the bridge until Open.
	Plug(id, pid int, nics []NIC, hold bool) error
	// Open adds held ports to the bridge and announces their addresses to the neighbours. It starts the restored
	// WireGuard interfaces.
	Open(id int, nics []NIC) error
	// AnnounceOwn announces the addresses that the container with process pid has given its open NICs, if
	// NIC.HasOwnAddresses allows them. Open does not know those. A failure is only logged.
	AnnounceOwn(id, pid int, nics []NIC)
	// Close removes the ports from the bridge, so that no traffic passes (idempotent).
	Close(id int) error
	// Change adds, removes and updates the NICs of a running container with open ports to match nics (idempotent). It
	// does not roll back after an error. It ends the connections that the firewall no longer admits.
	Change(id, pid int, nics []NIC) error
	// Faults describes the addresses and default routes of nics that the network namespace of process pid lacks.
	Faults(pid int, nics []NIC) ([]string, error)
	// Shape changes both rates or neither, and returns the old ones. It does nothing if the container has no NIC.
	Shape(id int, r Rates) (old Rates, err error)
	// Unplug removes the NICs (idempotent). Their traffic counters remain until Forget.
	Unplug(id int) error
	// Forget resets the traffic and drop counters of a container that has left (idempotent).
	Forget(id int) error
}

// Leases makes the kernel drop all frames from and to a container whose lease has expired. Leases outlive the agent,
// but not a reboot. The methods may be called concurrently with any other.
type Leases interface {
	// Lease sets the expiry of each container's lease, as a value of BootTime. It covers present and future NICs.
	Lease(expiry map[int]time.Duration) error
	// Leases returns the expiry of every lease, including the expired ones.
	Leases() (map[int]time.Duration, error)
	// Release removes the lease of a container, which is then never fenced (idempotent).
	Release(id int) error
	// Announce announces the addresses of the open ports again.
	Announce(id int, nics []NIC) error
	Disconnector
}

// Disconnector cuts off containers that have a lease without relying on their fence, which other programs can remove.
type Disconnector interface {
	// Restore attaches the fences that were found out of force, and returns the errors by CTID. It is cheap otherwise.
	Restore() map[int]error
	// Disconnect stops all frames of a container's present and future NICs, and the host's answers for its addresses.
	// It outlives the agent, and only Reconnect and Leases.Release end it (idempotent).
	Disconnect(id int) error
	// Reconnect ends that. It fails unless the fence is in force, and opens no port that is held (idempotent).
	Reconnect(id int) error
}

// NetworkTransfer carries the network state and packets of a container through a checkpoint.
type NetworkTransfer interface {
	// Settings returns the sysctls of the network namespace of process pid. It reads hundreds of them and may be called
	// while the container runs. SaveState returns the rest of the state.
	Settings(pid int) ([]byte, error)
	SaveState(id, pid int, nics []NIC) (NetworkState, error)
	// SaveFirewall writes the nftables, iptables, ipsets and conntrack entries, which SaveState omits.
	SaveFirewall(pid int, to io.Writer) error
	// Immovable lists the objects that RestoreState cannot recreate, such as "the interface vx0 (vxlan)".
	Immovable(id, pid int) ([]string, error)
	// KernelNeeds returns the optional features of the kernel without which RestoreState fails, such as "WireGuard".
	KernelNeeds(pid int) ([]string, error)
	// RestoreState applies the state to a newly plugged namespace before the container runs. If the kernel refuses a
	// part, that is an error with whole set, and is logged otherwise. A lost WireGuard interface is always an error.
	RestoreState(id, pid int, nics []NIC, own NetworkState, whole bool) error
	// AdaptState returns the state of an original for its clone id. It omits the connections and the neighbours.
	AdaptState(id int, own NetworkState, r Renaming) (NetworkState, error)
	// RestoreIsolated gives the namespace of process pid copies of the NICs of a running container, which lead nowhere,
	// and applies the whole state. The NICs exist until the returned file is closed. It may be set after an error too.
	RestoreIsolated(id, pid int, nics []NIC, own NetworkState) (*os.File, error)
	// RestoreFirewall is like RestoreState for what SaveFirewall has written.
	RestoreFirewall(id, pid int, saved io.Reader, whole bool) error
	// Hold starts to buffer the TCP SYNs for NICs whose ports are about to be closed.
	Hold(nics []NIC) (BufferedPackets, error)
	// Replay delivers the buffered frames that the firewall admits to a container whose ports are open.
	Replay(id int, nics []NIC, frames [][]byte) error
	// Ready explains why the NICs cannot be plugged in on this host, such as an address conflict, or returns "".
	Ready(ctx context.Context, nics []NIC) (string, error)
}

// NetworkState holds the network configuration that a container has made itself, in a format private to the Network
// adapter. A nil field is unknown.
type NetworkState struct {
	Settings []byte // sysctls
	Layout   []byte // interfaces, addresses, routing and anchors
}

// BufferedPackets is a bounded buffer of the frames that arrive for a container during its downtime.
type BufferedPackets interface {
	// HoldAll must be called once the ports are closed. All frames are then buffered, including address queries, until
	// the NICs are announced on another host.
	HoldAll() error
	// Take returns the frames that have arrived since the last call.
	Take() [][]byte
	Close()
}
