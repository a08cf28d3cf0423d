package runtime

import (
	"context"
	"net/netip"
)

// MaxNICs is how many network cards a container can have.
const MaxNICs = 8

// NIC is a container's network card.
type NIC struct {
	Index     int    // 0 to MaxNICs-1, stays when others come and go
	Name      string // inside, "eth0"
	MAC       string
	Addresses []netip.Prefix
	Gateways  []netip.Addr // default routes, at most one of IPv4 and one of IPv6
	Segment   Segment
	Rates     Rates
	Firewall  *Firewall // nil: everything is let through
}

// Segment is what joins NICs on all hosts. The zero Segment is the bridge that the host was told of.
type Segment struct {
	Bridge string // a bridge that the host has
	VLAN   int    // a VLAN of the hosts' LAN
	VNI    int    // a VXLAN between the hosts
	Routed bool   `json:",omitempty"` // a link to the host alone, which routes
}

// Router is the address that routed NICs send everything to: that of their host, on every host.
func Router(v4 bool) netip.Addr {
	if v4 {
		return netip.AddrFrom4([4]byte{169, 254, 1, 1})
	}
	return netip.AddrFrom16([16]byte{0: 0xfe, 1: 0x80, 15: 1})
}

// Reach is what a host must know of containers elsewhere.
type Reach struct {
	Overlays map[int][]Far // by VNI: those on other hosts
	Hosts    []netip.Addr  // the others, from which frames of overlays are taken
	Forwards []Forward
	Routed   []netip.Prefix // whose addresses are looked for on the LAN unless they are here
	Exits    []Exit
}

// Exit is a way out for the containers of a network: their host sends in its own name what they send beyond the pool.
type Exit struct {
	VNI         int // of an overlay, in which the host has the gateway's address; 0: the hosts' LAN, if the host was told to
	Pool        netip.Prefix
	First, Last netip.Addr // of those that only containers have
	Gateway     netip.Addr
}

// Far is a NIC in an overlay, on another host.
type Far struct {
	ID, Index int
	MAC       string
	Addresses []netip.Addr
	Host      netip.Addr
}

// Forward has a port of this host lead elsewhere.
type Forward struct {
	Proto byte
	Port  uint16
	To    netip.AddrPort
}

// Firewall says what a NIC gets and sends. The first rule that matches decides.
type Firewall struct {
	DenyIn, DenyOut bool // what no rule is about
	Rules           []FirewallRule
}

// FirewallRule is about what begins an exchange; answers go the other way by themselves.
type FirewallRule struct {
	Out         bool // from the container; else to it
	Deny        bool
	Proto       byte         // IP protocol: TCP, UDP or ICMP, which is that of IPv6 too; 0: all
	First, Last uint16       // ports of the side that is called; 0: all
	Peer        netip.Prefix // the other side; not valid: all
}

// Rates bound what goes through a NIC, in bytes per second; zero is no limit.
type Rates struct{ In, Out int64 } // to the container, from it

// Traffic is what went through a container's NICs since it came to this host, in bytes and packets: with the networks that the
// host was told are near, and with all others.
type Traffic struct {
	LocalIn, LocalInPackets, LocalOut, LocalOutPackets         int64
	OutsideIn, OutsideInPackets, OutsideOut, OutsideOutPackets int64
}

// Network plugs containers into the host's bridge.
type Network interface {
	HostNetwork
	Ports
	NetworkTransfer
}

// HostNetwork manages the bridge, routes and rules that all containers share.
type HostNetwork interface {
	// Setup makes the bridge and what goes with it (idempotent).
	Setup(ctx context.Context) error
	// Flushed says whether somebody has taken this host's rules away since the last call, as a restart of its firewall does.
	// What all containers share is there again then; each of them needs a Change, and the host a Reach.
	Flushed(ctx context.Context) (bool, error)
	// Reach tells the host where containers are (idempotent). What it was told before and is not told again ends.
	Reach(r Reach) error
	// Traffic says what went through the NICs.
	Traffic(id int) (Traffic, error)
}

// Ports connects the network interfaces of containers to the host.
type Ports interface {
	// Prepare does the part of a Plug that needs no namespace, so that it takes less time; Unplug undoes it.
	Prepare(id int, nics []NIC) error
	// Plug makes the container's NICs inside the network namespace of process pid: MACs, addresses, routes, lo up,
	// MPTCP off. With hold, the ports are kept out of the bridge until Open.
	Plug(id, pid int, nics []NIC, hold bool) error
	// Open lets the frames of held ports through and announces the addresses to the neighbours.
	Open(id int, nics []NIC) error
	// Close takes the ports out of the bridge: nothing gets in or out (idempotent).
	Close(id int) error
	// Change makes the NICs of a running container with open ports these: it plugs, unplugs and changes what differs
	// (idempotent). What it did before an error stays.
	Change(id, pid int, nics []NIC) error
	// Shape changes the rates of NICs that are plugged in, both or none, and returns the old ones. Without a NIC it does
	// nothing.
	Shape(id int, r Rates) (old Rates, err error)
	// Unplug removes the NICs (idempotent). What went through them stays known until Forget.
	Unplug(id int) error
	// Forget counts the traffic of a container that has left from the beginning (idempotent).
	Forget(id int) error
}

// NetworkTransfer carries the network state and packets of a container through a checkpoint.
type NetworkTransfer interface {
	// Settings returns the sysctls that a container has set in the network of its process pid by itself, Own all the rest. There are
	// hundreds of settings to look at, which can be done while the container runs.
	Settings(pid int, nics []NIC) ([]byte, error)
	Own(pid int, nics []NIC) (Own, error)
	// Immovable names what it has made there that SetOwn cannot make again: "the interface wg0 (wireguard)".
	Immovable(id, pid int) ([]string, error)
	// SetOwn sets it in another network that was just plugged, before anything of the container runs there. What this kernel refuses is an
	// error if the whole is wanted, else it is logged.
	SetOwn(id, pid int, nics []NIC, own Own, whole bool) error
	// Hold keeps the frames that come for the NICs from now on, until their new place announces itself. It is called when
	// the ports are closed; who asks for the NICs' addresses counts too.
	Hold(nics []NIC) (Held, error)
	// Replay hands frames that were held to the container behind open ports.
	Replay(id int, nics []NIC, frames [][]byte) error
	// Ready says in a sentence why the NICs could not be plugged in here, or who else has an address; "" when they could.
	Ready(ctx context.Context, nics []NIC) (string, error)
}

// Own is what a container has set in its network by itself, in words that only a Network understands; nil: it is not known.
type Own struct {
	Settings []byte // sysctls
	Layout   []byte // interfaces, addresses, routing, and what iptables keeps outside of nftables
	Firewall []byte // nftables
}

// Held are the frames of a container that is nowhere; they are bounded.
type Held interface {
	// Take returns what came since the last call.
	Take() [][]byte
	Close()
}
