// Package object describes interfaces, addresses, routes, routing rules, neighbours, forwarding entries and sysctls as
// values, and computes the difference between wanted and existing ones. It is pure: package rtnl reads and writes them.
//
// The one rule for callers: put a list into Set.Owned only if no other program has a reason to add to it.
package object

import (
	"fmt"
	"net"
	"net/netip"
	"strings"
)

// Set holds wanted objects. They refer to interfaces by name, because an interface that is made anew has a new index.
type Set struct {
	Links     []Link  // a bridge comes before its ports
	Entries   []Entry // in the order in which they are made
	Unwanted  []Entry
	Owned     []List  // all their entries are unwanted, except for Entries and Tolerated
	Tolerated []Entry // neither made nor removed
}

// Add adds wanted entries.
func (s *Set) Add(entries ...Entry) { s.Entries = append(s.Entries, entries...) }

// Entry is any object but an interface. Entries can be compared with ==.
type Entry interface {
	// String returns the kind and the name.
	String() string
	// List returns the list in which the kernel has the entry.
	List() List
	// key returns the entry without the fields that can be replaced.
	key() Entry
}

// Kind is a kind of entry.
type Kind int

// The kinds.
const (
	Sysctls           Kind = iota
	ForwardingSysctls      // those of single interfaces, which the switch for all interfaces overwrites
	Addresses
	Routes
	Rules
	Neighbours
	Proxies
	BridgeEntries
	TunnelEntries
)

// List selects entries that one request reads from the kernel. A zero field selects all.
type List struct {
	Kind          Kind
	Link          string
	Table, Metric int    // of routes
	Sysctl        string // its path
}

// MAC is an Ethernet address.
type MAC [6]byte

// ParseMAC returns the zero MAC for an invalid text.
func ParseMAC(text string) (mac MAC) {
	parsed, _ := net.ParseMAC(text)
	copy(mac[:], parsed)
	return mac
}

// String implements fmt.Stringer.
func (m MAC) String() string { return net.HardwareAddr(m[:]).String() }

// Sysctl is a file below /proc/sys/net.
type Sysctl struct{ Path, Value string }

// String implements Entry.
func (s Sysctl) String() string { return "sysctl net." + strings.ReplaceAll(s.Path, "/", ".") }

// List implements Entry.
func (s Sysctl) List() List {
	if strings.HasSuffix(s.Path, "/forwarding") && !strings.Contains(s.Path, "/all/") {
		return List{Kind: ForwardingSysctls, Sysctl: s.Path}
	}
	return List{Kind: Sysctls, Sysctl: s.Path}
}

func (s Sysctl) key() Entry { return Sysctl{Path: s.Path} }

// Address is a permanent IP address whose scope is not the link.
type Address struct {
	Link       string
	Prefix     netip.Prefix
	Deprecated bool // the host's own IPv6 connections do not choose it
}

// String implements Entry.
func (a Address) String() string { return fmt.Sprintf("address %s on %s", a.Prefix, a.Link) }

// List implements Entry.
func (a Address) List() List { return List{Kind: Addresses, Link: a.Link} }
func (a Address) key() Entry { return Address{Link: a.Link, Prefix: a.Prefix} }

// The kernel's numbers of routing tables, and of the protocols of routes and rules.
const (
	MainTable  = 254
	LocalTable = 255

	ProtocolKernel = 2
	ProtocolBoot   = 3
)

// Route is a route with one next hop.
type Route struct {
	To            netip.Prefix
	Table, Metric int

	Link          string
	Via, Source   netip.Addr
	Local, OnLink bool
	Protocol, MTU int
	// Fallback marks a route of the kernel or of the administrator. It is restored, but never replaces another one.
	Fallback bool
}

// String implements Entry.
func (r Route) String() string {
	if r.Table == MainTable {
		return fmt.Sprintf("route to %s", r.To)
	}
	return fmt.Sprintf("route to %s in table %d", r.To, r.Table)
}

// List implements Entry.
func (r Route) List() List {
	if r.Via.IsValid() { // its replacement may use another interface
		return List{Kind: Routes, Table: r.Table}
	}
	return List{Kind: Routes, Link: r.Link}
}

func (r Route) key() Entry { return Route{To: r.To, Table: r.Table, Metric: r.Metric} }

// Rule is a routing rule that selects a table by the source address alone.
type Rule struct {
	From                      netip.Prefix
	Priority, Table, Protocol int
}

// String implements Entry.
func (r Rule) String() string { return fmt.Sprintf("routing rule %d from %s", r.Priority, r.From) }

// List implements Entry.
func (Rule) List() List   { return List{Kind: Rules} }
func (r Rule) key() Entry { return Rule{From: r.From, Priority: r.Priority, Table: r.Table} }

// Neighbour is a permanent ARP or NDP entry.
type Neighbour struct {
	Link    string
	Address netip.Addr
	MAC     MAC
}

// String implements Entry.
func (n Neighbour) String() string { return fmt.Sprintf("neighbour %s on %s", n.Address, n.Link) }

// List implements Entry.
func (n Neighbour) List() List { return List{Kind: Neighbours, Link: n.Link} }
func (n Neighbour) key() Entry { return Neighbour{Link: n.Link, Address: n.Address} }

// Proxy makes the host answer ARP or NDP for an address.
type Proxy struct {
	Link    string
	Address netip.Addr
}

// String implements Entry.
func (p Proxy) String() string { return fmt.Sprintf("proxy neighbour %s on %s", p.Address, p.Link) }

// List implements Entry.
func (p Proxy) List() List { return List{Kind: Proxies, Link: p.Link} }
func (p Proxy) key() Entry { return p }

// BridgeEntry is a static forwarding entry of a bridge.
type BridgeEntry struct {
	Port   string
	MAC    MAC
	Sticky bool // a frame from another port does not move it
}

// String implements Entry.
func (b BridgeEntry) String() string { return fmt.Sprintf("forwarding entry %s on %s", b.MAC, b.Port) }

// List implements Entry.
func (b BridgeEntry) List() List { return List{Kind: BridgeEntries, Link: b.Port} }
func (b BridgeEntry) key() Entry { return BridgeEntry{Port: b.Port, MAC: b.MAC} }

// TunnelEntry tells a VXLAN interface which host has a MAC.
type TunnelEntry struct {
	Link string
	MAC  MAC
	Host netip.Addr
	// Diverted is true if the entry has its own VNI, UDP port or interface.
	Diverted bool
}

// String implements Entry.
func (t TunnelEntry) String() string { return fmt.Sprintf("VXLAN entry %s on %s", t.MAC, t.Link) }

// List implements Entry.
func (t TunnelEntry) List() List { return List{Kind: TunnelEntries, Link: t.Link} }
func (t TunnelEntry) key() Entry { return TunnelEntry{Link: t.Link, MAC: t.MAC} }
