package spec

import (
	"net"
	"slices"
	"strconv"
	"strings"

	"github.com/vzcluster/vzcluster/cluster"
)

// DNSDomain is the domain of container names. It is also the default search domain in containers.
const DNSDomain = "vz"

// ResolverFingerprint returns a string that identifies the DNS settings of c. It is empty if c uses the defaults
// and no host has changed its address.
func ResolverFingerprint(c *cluster.Container) string {
	if len(c.NameServers)+len(c.SearchDomains) == 0 && c.DNSSerial == 0 {
		return ""
	}
	return strings.Join(c.NameServers, " ") + "|" + strings.Join(c.SearchDomains, " ") + "|" + strconv.FormatUint(c.DNSSerial, 10)
}

// Lookup returns the addresses of the named container or host, or nil.
func Lookup(s *cluster.State, name string) []string {
	c := s.Find(name)
	if c == nil {
		all := s.Containers()
		if i := slices.IndexFunc(all, func(c *cluster.Container) bool { return c.Hostname == name }); i >= 0 {
			c = all[i]
		}
	}
	var out []string
	if c != nil {
		for _, a := range addrs(c.Addresses) {
			out = append(out, a.String())
		}
	} else if h := s.Host(name); h != nil {
		if host, _, err := net.SplitHostPort(h.Address); err == nil {
			out = append(out, host)
		}
	}
	return out
}
