package runtime

import (
	"context"
	"net/netip"
	"time"
)

// Floating describes the floating address of an overlay with NAT. Every host installs its rules, but only a host with a
// lease sends or receives packets with it.
type Floating struct {
	VNI      int          // 0: the overlay no longer exists
	Reserved []netip.Addr // all that need a lease, including removed ones that a host may still have
	Exits    []FloatingExit
}

// FloatingExit is the translation between one floating address and the pool of its family.
type FloatingExit struct {
	Address netip.Addr
	Pool    netip.Prefix
	// Forwards are the published ports of the overlay's containers. Their Link is the pool if clients keep their
	// address.
	Forwards []Forward
}

// FloatingHost controls the floating addresses that SetRoutes has installed. Addresses and leases outlive the agent,
// but not a reboot. The methods may be called concurrently.
type FloatingHost interface {
	// Addresses returns those that are installed.
	Addresses() ([]netip.Addr, error)
	// Probe returns the MAC of a machine that has an address, or "". It fails if this host is not in the address's
	// subnet.
	Probe(ctx context.Context, a netip.Addr) (string, error)
	// Check fails unless the addresses are installed, and this host is in their subnets.
	Check(addresses []netip.Addr) error
	// Lease sets the time, as a value of BootTime, from which the kernel drops all packets from and to the addresses.
	Lease(addresses []netip.Addr, expiry time.Duration) error
	// Raise adds the addresses to their interfaces and announces them. Lower removes them. Both are idempotent.
	Raise(addresses []netip.Addr) error
	Lower(addresses []netip.Addr) error

	FloatingFlows
}

// FloatingFlows moves the connection tracking entries of floating addresses.
type FloatingFlows interface {
	// Flows returns the entries in a format private to the adapter, and never nil. Without closed, it leaves out the
	// TCP connections that have ended.
	Flows(addresses []netip.Addr, closed bool) ([]byte, error)
	// SetFlows replaces the entries with a result of Flows, or with none.
	SetFlows(addresses []netip.Addr, flows []byte) error
	// Reset deletes the entries, and resets both ends of TCP connections.
	Reset(addresses []netip.Addr) error
	// Nudge makes the TCP sockets in the network namespace of a process send an acknowledgement, if their peer is
	// behind a floating address.
	Nudge(pid int) error
}
