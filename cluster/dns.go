package cluster

import (
	"net/netip"
	"slices"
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

// setDNS replaces the name servers and search domains that are not nil.
func (c *Container) setDNS(servers, domains []string) error {
	if servers != nil {
		c.NameServers = ownDNS(servers)
	}
	if domains != nil {
		c.SearchDomains = ownDNS(domains)
	}
	return c.checkDNS()
}

// ownDNS returns a copy of words, or nil if they select the default.
func ownDNS(words []string) []string {
	if len(words) == 0 || len(words) == 1 && words[0] == DefaultDNS {
		return nil
	}
	return slices.Clone(words)
}

func (c *Container) checkDNS() error {
	if len(c.NameServers) > maxNameServers {
		return Refuse(ErrInvalid, "a container can have at most %d name servers, the limit of resolv.conf", maxNameServers)
	}
	for _, a := range c.NameServers {
		ip, err := netip.ParseAddr(a)
		if err != nil || ip.Zone() != "" || ip.IsMulticast() || ip.IsUnspecified() {
			return Refuse(ErrInvalid, "invalid name server %q; use an address such as 10.0.0.1, or %s alone", a, DefaultDNS)
		}
	}
	if len(c.SearchDomains) > maxSearchDomains || len(strings.Join(c.SearchDomains, " ")) > maxSearchLength {
		return Refuse(ErrInvalid, "a container can have at most %d search domains with %d characters in total", maxSearchDomains, maxSearchLength)
	}
	for _, d := range c.SearchDomains {
		if !isDomain(d) {
			return Refuse(ErrInvalid, "invalid search domain %q; use a name such as example.org, or %s alone", d, DefaultDNS)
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
	return lower != "" && len(lower) <= maxDomainLength && strings.Trim(lower, charset) == "" &&
		strings.Trim(lower, "-.") == lower && !strings.Contains(lower, "..")
}

// sameDNS reports whether two records of a container have the same resolver.
func (c *Container) sameDNS(o *Container) bool {
	return slices.Equal(c.NameServers, o.NameServers) && slices.Equal(c.SearchDomains, o.SearchDomains)
}
