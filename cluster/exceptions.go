package cluster

import (
	"net/netip"
	"slices"
	"strings"
)

// FilterExceptions relax the source filter, which otherwise drops the frames that a container sends from another MAC
// or IP address than its own. Only an administrator can change them.
type FilterExceptions struct {
	// further source addresses and subnets, each as [INTERFACE=]ADDR[/BITS]; the interface defaults to eth0
	AllowedSources []string `json:"allow_source,omitempty"`
	FilterOff      []string `json:"filter_off,omitempty"` // the interfaces that have no source filter
}

// MaxAllowedSources limits the allowed sources of one container.
const MaxAllowedSources = 64

// AllowedSource is an address or a subnet from which one interface may send.
type AllowedSource struct {
	NIC    string
	Prefix netip.Prefix
}

// ParseAllowedSource parses [INTERFACE=]ADDR[/BITS]. Errors match ErrInvalid.
func ParseAllowedSource(word string) (AllowedSource, error) {
	nic := "eth0"
	text := word
	if i := strings.LastIndex(word, "="); i >= 0 {
		nic = word[:i]
		text = word[i+1:]
	}
	p, err := netip.ParsePrefix(text)
	if a, failed := netip.ParseAddr(text); failed == nil && a.Zone() == "" {
		p, err = a.Prefix(a.BitLen())
	}

	a := p.Addr()
	unspecified := a.IsUnspecified() && p.IsSingleIP()
	unusable := a.Is4In6() || a.IsMulticast() || unspecified
	switch {
	case err != nil || nic == "" || unusable:
		return AllowedSource{}, Refuse(ErrInvalid, "invalid source %q; use a unicast address or a subnet, "+
			"such as 192.168.1.50, 10.8.0.0/24 or eth1=10.8.0.0/24", word)
	case p != p.Masked():
		return AllowedSource{}, Refuse(ErrInvalid, "the source %s is ambiguous; use %s for the address, or %s for "+
			"the subnet", p, a, p.Masked())
	}
	return AllowedSource{nic, p}, nil
}

// String returns the shortest form that ParseAllowedSource accepts.
func (a AllowedSource) String() string {
	text := a.Prefix.String()
	if a.Prefix.IsSingleIP() {
		text = a.Prefix.Addr().String()
	}
	if a.NIC == "eth0" {
		return text
	}
	return a.NIC + "=" + text
}

// Claimable reports whether the container may also answer ARP and neighbour solicitations for the source. That is not
// so if the source covers a whole subnet of the interface's network, because the container could then take the traffic
// of all its neighbours.
func (a AllowedSource) Claimable(n *Network) bool {
	return a.Prefix.Bits() > 0 && !slices.ContainsFunc(n.Pools, func(pool AddressPool) bool {
		p, _ := netip.ParsePrefix(pool.Prefix)
		return a.Prefix.Overlaps(p) && a.Prefix.Bits() <= p.Bits()
	})
}

// Sources returns the allowed sources of an interface. It skips invalid ones, which the state never stores.
func (e FilterExceptions) Sources(nic string) (all []AllowedSource) {
	for _, word := range e.AllowedSources {
		if a, err := ParseAllowedSource(word); err == nil && a.NIC == nic {
			all = append(all, a)
		}
	}
	return all
}

// HasExceptions reports whether there is any exception.
func (e FilterExceptions) HasExceptions() bool { return len(e.AllowedSources)+len(e.FilterOff) > 0 }

// ExceptionFlags returns the exceptions as flags of the command line.
func (e FilterExceptions) ExceptionFlags() string {
	var flags []string
	for _, word := range e.AllowedSources {
		flags = append(flags, "--allow-source "+word)
	}
	for _, nic := range e.FilterOff {
		flags = append(flags, "--filter-off "+nic)
	}
	return strings.Join(flags, " ")
}

// Bridged reports whether a network carries broadcasts between hosts and learns where a MAC address is.
func (n *Network) Bridged() bool {
	return n.Kind == NetworkLAN || n.Kind == NetworkVLAN || n.Kind == NetworkBridge
}
