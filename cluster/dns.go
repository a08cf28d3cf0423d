package cluster

import (
	"net/netip"
	"strings"
)

// DefaultDNS selects the cluster's name servers or search domain.
const DefaultDNS = "default"

// Limits from resolv.conf(5).
const (
	maxNameServers   = 3
	maxSearchDomains = 6
	maxSearchLength  = 256 // of all domains
	maxDomainLength  = 253
)

func (c *Container) CheckDNS() error {
	if len(c.NameServers) > maxNameServers {
		return Refuse(ErrInvalid, "a container can have at most %d name servers, the limit of resolv.conf",
			maxNameServers)
	}
	for _, a := range c.NameServers {
		ip, err := netip.ParseAddr(a)
		unicast := !ip.IsMulticast() && !ip.IsUnspecified()
		if err != nil || ip.Zone() != "" || !unicast {
			return Refuse(ErrInvalid, "invalid name server %q; use an address such as 10.0.0.1, or %s alone", a,
				DefaultDNS)
		}
	}
	if len(c.SearchDomains) > maxSearchDomains || len(strings.Join(c.SearchDomains, " ")) > maxSearchLength {
		return Refuse(ErrInvalid, "a container can have at most %d search domains with %d characters in total",
			maxSearchDomains, maxSearchLength)
	}
	for _, d := range c.SearchDomains {
		if !isDomain(d) {
			return Refuse(ErrInvalid, "invalid search domain %q; use a name such as example.org, or %s alone", d,
				DefaultDNS)
		}
	}
	return nil
}

// isDomain reports whether name is a valid domain. It accepts ".", which disables searching in resolv.conf.
func isDomain(name string) bool {
	const charset = "abcdefghijklmnopqrstuvwxyz0123456789-_."
	if name == "." {
		return true
	}
	lower := strings.ToLower(strings.TrimSuffix(name, "."))
	if lower == "" || len(lower) > maxDomainLength {
		return false
	}
	return isDottedName(lower, charset)
}
