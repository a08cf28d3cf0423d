package spec

import (
	"net/netip"
	"slices"
	"strconv"
	"strings"

	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/cluster/state"
	"github.com/vzcluster/vzcluster/runtime"
)

// DNSDomain is the domain of container names. It is also the default search domain in containers.
const DNSDomain = "vz"

// ResolverFingerprint returns a string that identifies the DNS settings of c. It is empty if c uses the defaults in
// the default network and no host has changed its address.
func ResolverFingerprint(c *cluster.Container) string {
	var networks []string
	for _, n := range resolverNICs(c) {
		for _, a := range addrs(n.Addresses) {
			networks = append(networks, "|"+n.Network+"/"+strconv.Itoa(a.BitLen()))
		}
	}
	if own := addrs(c.Addresses); len(own) > 0 && !slices.ContainsFunc(own, netip.Addr.Is4) {
		networks = append(networks, "|6") // the default network may be an overlay
	}
	if len(c.NameServers)+len(c.SearchDomains)+len(networks) == 0 && c.DNSSerial == 0 {
		return ""
	}
	return strings.Join(c.NameServers, " ") + "|" + strings.Join(c.SearchDomains, " ") + "|" +
		strconv.FormatUint(c.DNSSerial, 10) +
		strings.Join(slices.Compact(networks), "")
}

// resolverNICs returns the NICs whose networks decide which of the cluster's name servers c uses. There are none if
// eth0 has an address in the default network.
func resolverNICs(c *cluster.Container) []cluster.NIC {
	isDefault := func(n cluster.NIC) bool { return n.Network == "" || n.Network == cluster.DefaultNetwork }
	nics := c.AllNICs()
	onDefaultNetwork := isDefault(nics[0]) && len(c.Addresses) > 0
	if len(c.NameServers) > 0 || onDefaultNetwork {
		return nil
	}
	return slices.DeleteFunc(nics, isDefault)
}

// overlayResolvers returns the name servers of a container that depends on an overlay, or nil. The addresses of hosts
// would not do: without NAT they are unreachable, and NAT hides who asks.
func overlayResolvers(s *state.State, c *cluster.Container) (servers []string) {
	nics := resolverNICs(c)
	if len(nics) == 0 && len(c.NameServers) == 0 {
		nics = c.AllNICs()[:1] // the default network may be an overlay
	}
	for _, n := range nics {
		if network := s.Network(n.Network); network != nil && network.Kind == cluster.NetworkOverlay {
			for _, a := range addrs(n.Addresses) {
				servers = append(servers, runtime.Resolver(a.Is4()).String())
			}
		}
	}
	slices.Sort(servers)
	return slices.Compact(servers)
}

// Zone returns what the DNS server shows to a client: the containers of its project, and those behind its one-way links
// as NAME.PROJECT. Only the default project also sees the hosts. It returns nil if the client is not a container.
func Zone(s *state.State, client netip.Addr) *runtime.Zone {
	asker := s.ContainerAt(client)
	if asker == nil {
		return nil
	}
	visible := func(c *cluster.Container) bool { return c != nil && c.Project == asker.Project && !c.InTrash() }
	linked := func(c *cluster.Container) bool {
		if c == nil || c.InTrash() {
			return false
		}
		return s.Policy().ProjectLinks.Leads(cluster.ProjectName(asker.Project), cluster.ProjectName(c.Project))
	}
	return &runtime.Zone{
		Client: asker.ID,
		Lookup: func(name string) []netip.Addr {
			if c := findName(s, asker.Project, name); visible(c) {
				return addrs(c.Addresses)
			}
			if a, ok := hostAddress(s, name); ok && asker.Project == "" {
				return []netip.Addr{a}
			}
			if c := findQualified(s, name); visible(c) || linked(c) {
				return addrs(c.Addresses)
			}
			return nil
		},
		Reverse: func(a netip.Addr) string {
			c := s.ContainerAt(a)
			if visible(c) {
				return c.Name
			}
			if linked(c) {
				return c.Name + "." + cluster.ProjectName(c.Project)
			}
			return ""
		},
		Private: func(a netip.Addr) bool { return hasPrivateName(s, a) },
		Forward: slices.ContainsFunc(asker.AllNICs(),
			func(n cluster.NIC) bool { return leadsOut(s.Network(n.Network)) }),
	}
}

// hasPrivateName reports whether only the cluster may tell the name of an address. The LAN's name server can know the
// containers of all projects. Public addresses have public names, and closed overlays may overlap with the LAN.
func hasPrivateName(s *state.State, a netip.Addr) bool {
	if !a.IsPrivate() {
		return false
	}
	if c := s.ContainerAt(a); c != nil { // its address may be outside of the ranges
		return slices.ContainsFunc(c.AllNICs(), func(n cluster.NIC) bool {
			return slices.Contains(addrs(n.Addresses), a) && !isClosed(s.Network(n.Network))
		})
	}
	return slices.ContainsFunc(pools(s), func(r runtime.AddressRange) bool {
		return r.First.Compare(a) <= 0 && a.Compare(r.Last) <= 0
	})
}

// findName returns the container of a project with a name or CTID, or else the first with that hostname.
func findName(s *state.State, project, name string) *cluster.Container {
	if c := s.FindIn(cluster.ProjectName(project), name); c != nil && c.Project == project {
		return c
	}
	for c := range s.With(state.HasOwnHostname) {
		if c.Project == project && c.Hostname == name && !c.InTrash() {
			return c
		}
	}
	return nil
}

// findQualified returns the container that NAME.PROJECT names, or nil. Only NAME can contain dots.
func findQualified(s *state.State, name string) *cluster.Container {
	dot := strings.LastIndex(name, ".")
	if dot < 0 {
		return nil
	}
	return findName(s, cluster.StoredProject(name[dot+1:]), name[:dot])
}

// leadsOut reports whether a network may have a way to the outside. Forwarded queries would be one for the others.
func leadsOut(n *cluster.Network) bool {
	return !isClosed(n) || slices.ContainsFunc(n.Pools, func(p cluster.AddressPool) bool { return p.Gateway != "" })
}
