package cluster

import (
	"fmt"
	"net/netip"
	"slices"
	"strings"
)

// Floating is the floating address of a NAT network: at most one IPv4 and one IPv6 address on the hosts' LAN, which one
// host holds at a time. docs/internals/floating.md explains why two hosts never have it.
type Floating struct {
	Network   string       `json:"network"`             // its qualified name
	Addresses []netip.Addr `json:"addresses,omitempty"` // as requested, IPv4 first; empty: the holder must give them up
	Held      []netip.Addr `json:"held,omitempty"`      // those that the holder may use
	Holder    string       `json:"holder,omitempty"`    // empty: any host may claim it
	Standby   string       `json:"standby,omitempty"`   // takes over from the holder; empty: no host does
	Term      uint64       `json:"term"`                // grows with every claim, and is never used twice
	// Takeovers counts the moves without a hand-over, in which the newest connections may have been left behind.
	Takeovers int `json:"takeovers,omitempty"`
}

// Reserved returns the addresses that are requested or may still be in use.
func (f *Floating) Reserved() []netip.Addr {
	return slices.Compact(slices.SortedFunc(slices.Values(slices.Concat(f.Addresses, f.Held)), netip.Addr.Compare))
}

// Settled reports whether a host holds exactly the requested addresses.
func (f *Floating) Settled() bool { return f.Holder != "" && slices.Equal(f.Held, f.Addresses) }

// String names the addresses and the network in messages.
func (f *Floating) String() string {
	return fmt.Sprintf("the floating address %s of network %s", strings.Trim(fmt.Sprint(f.Reserved()), "[]"), f.Network)
}

// TakesFloating reports whether the host may become the holder or the standby of a floating address.
func (h *Host) TakesFloating() bool { return h != nil && !h.Witness && h.State == HostActive }
