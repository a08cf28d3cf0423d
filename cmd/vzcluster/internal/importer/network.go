package importer

import (
	"cmp"
	"fmt"
	"net/netip"
	"slices"
	"strings"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/cluster"
)

// nic is a network interface of the old container.
type nic struct {
	name      string
	addresses []string // static; with or without a prefix length
	gateways  []string
	dynamic   bool   // it had no static IPv4 address, but may have got one in another way
	dhcp      bool   // it got its IPv4 address by DHCP
	link      string // the name of its bridge or network
	vlan      int
	mac       string
}

// usableNetworks returns the networks that a container of a project can name without their project.
func usableNetworks(all []api.Network, project string) []api.Network {
	return slices.DeleteFunc(all,
		func(n api.Network) bool { return cluster.StoredProject(n.Project) != "" && n.Project != project })
}

func bare(address string) string {
	address, _, _ = strings.Cut(address, "/")
	return address
}

// poolOf returns the pool of a network whose prefix contains an address, or nil.
func poolOf(n api.Network, address string) *cluster.AddressPool {
	a, _ := netip.ParseAddr(bare(address)) // no prefix contains an invalid address
	for _, pool := range n.Pools {
		if prefix, err := netip.ParsePrefix(pool.Prefix); err == nil && prefix.Contains(a) {
			return &pool
		}
	}
	return nil
}

// network returns the network that has an address of the interface, or else its VLAN, or else the name of its bridge.
func (n nic) network(all []api.Network) (api.Network, bool) {
	for _, fits := range []func(api.Network) bool{
		func(w api.Network) bool {
			return slices.ContainsFunc(n.addresses, func(a string) bool { return poolOf(w, a) != nil })
		},
		func(w api.Network) bool { return n.vlan != 0 && w.VLAN == n.vlan },
		func(w api.Network) bool {
			sameName := w.Name == n.link || w.Bridge == n.link
			return n.vlan == 0 && n.link != "" && sameName
		},
	} {
		if i := slices.IndexFunc(all, fits); i >= 0 {
			return all[i], true
		}
	}
	return api.Network{}, false
}

// connect chooses the networks and addresses of the request. The first interface becomes eth0, on the network chosen if
// that is not empty. It returns the notes about the addresses of eth0. With exact, it keeps all of those.
func (s *settings) connect(all []api.Network, chosen string, exact bool) (notes []string) {
	r := &s.request
	r.Network = chosen
	if len(s.nics) == 0 {
		r.Addresses = []string{"none"}
		return []string{"it had no network interface, so it gets no address; add one with 'vzcluster set --ip auto'"}
	}
	for i, n := range s.nics {
		w, found := n.network(all)
		if len(r.NICs)+1 == cluster.MaxNICs {
			s.unmapped("the interface "+n.name, fmt.Sprintf("a container has at most %d", cluster.MaxNICs))
			continue
		}
		if i > 0 && !found {
			s.unmapped(strings.TrimSpace("the interface "+n.name+" "+strings.Join(n.addresses, " ")),
				"no network of the cluster matches it; add it with 'vzcluster set --nic-add'")
			continue
		}
		mac, err := cluster.ParseMAC(n.mac)
		if err != nil {
			s.unmapped("the MAC address "+n.mac+" of "+n.name, err.Error())
		}
		if i > 0 {
			addresses, about := n.request(w, false)
			r.NICs = append(r.NICs,
				cluster.NIC{Name: s.extraName(n.name), Network: w.Name, MAC: mac, Addresses: addresses})
			s.notes = append(s.notes, about...)
			continue
		}
		if !found || chosen != "" {
			w = api.Network{Name: cmp.Or(chosen, cluster.DefaultNetwork)}
			if at := slices.IndexFunc(all,
				func(o api.Network) bool { return o.Name == w.Name || o.Project+"/"+o.Name == w.Name }); at >= 0 {
				w = all[at]
			}
		} else if w.Name != cluster.DefaultNetwork {
			r.Network = w.Name
		}
		if n.vlan != 0 && w.VLAN != n.vlan && chosen == "" {
			s.unmapped(fmt.Sprintf("VLAN %d of %s", n.vlan, n.name),
				"no network has it, so eth0 is on the network "+w.Name)
		}
		if n.name != "eth0" && n.name != "" {
			s.unmapped("the interface name "+n.name, "the first interface is eth0")
		}
		var addresses []string
		addresses, notes = n.request(w, exact)
		r.MAC = mac
		r.Addresses = addresses
	}
	return notes
}

// extraName returns the name for an interface other than the first: the old one, unless that is invalid or taken.
func (s *settings) extraName(old string) string {
	taken := func(name string) bool {
		return slices.ContainsFunc(s.request.NICs, func(n cluster.NIC) bool { return n.Name == name })
	}
	valid := len(old) <= cluster.MaxLinkName && !strings.ContainsAny(old, "/ :.")
	reserved := slices.Contains([]string{"", "lo", "eth0"}, old)
	if valid && !reserved && !taken(old) {
		return old
	}
	for i := 1; ; i++ {
		name := fmt.Sprintf("eth%d", i)
		if !taken(name) && !slices.ContainsFunc(s.nics, func(n nic) bool { return n.name == name }) {
			s.unmapped("the interface name "+old, "it is taken or not valid here, so the name is "+name)
			return name
		}
	}
}

// request returns the addresses to request for an interface on a network. None means one from each pool.
func (n nic) request(w api.Network, exact bool) (addresses, notes []string) {
	needsIPv4 := n.dynamic
	for _, old := range n.addresses {
		pool := poolOf(w, old)
		if pool == nil && !exact {
			needsIPv4 = needsIPv4 || !strings.Contains(old, ":")
			notes = append(notes, fmt.Sprintf("%sthe address %s: no address pool of the network %s has it; "+
				"create a network for it, and change the address with 'vzcluster set --ip'", notMapped, old, w.Name))
			continue
		}
		if slices.Contains(addresses, bare(old)) {
			continue
		}
		addresses = append(addresses, bare(old))
		if _, bits, has := strings.Cut(old, "/"); has && pool != nil && !strings.HasSuffix(pool.Prefix, "/"+bits) {
			notes = append(notes,
				fmt.Sprintf("%sthe prefix length of %s: the address pool is %s", notMapped, old, pool.Prefix))
		}
	}
	for _, gateway := range n.gateways {
		if !slices.ContainsFunc(w.Pools, func(p cluster.AddressPool) bool { return p.Gateway == gateway }) {
			notes = append(notes, fmt.Sprintf("%sthe gateway %s: the network %s decides the gateway", notMapped,
				gateway, w.Name))
		}
	}
	if n.dhcp && n.dynamic && (&cluster.Network{Kind: w.Kind}).Bridged() {
		return append([]string{cluster.DHCP}, addresses...), notes
	}
	if n.dynamic {
		notes = append(notes, "the archive has no static IPv4 address for "+cmp.Or(n.name, "eth0")+
			", so it gets a new one; choose it with --ip")
	}
	isIPv4 := func(a string) bool { return !strings.Contains(a, ":") }
	hasPool := slices.ContainsFunc(w.Pools, func(p cluster.AddressPool) bool { return isIPv4(p.Prefix) })
	onlyIPv6 := len(addresses) > 0 && !slices.ContainsFunc(addresses, isIPv4)
	if needsIPv4 && hasPool && onlyIPv6 {
		addresses = append([]string{"auto4"}, addresses...)
	}
	return addresses, notes
}

// replaceRefusedAddress requests a new address in place of the one that a refusal of the cluster names. It reports
// whether there was one.
func (s *settings) replaceRefusedAddress(refusal string) (found bool) {
	replace := func(addresses []string) []string {
		i := slices.IndexFunc(addresses, func(a string) bool {
			return strings.ContainsAny(a, ".:") && strings.Contains(" "+refusal, " "+a+" is ")
		})
		if i < 0 || found {
			return addresses
		}
		why, _, _ := strings.Cut(refusal, ";")
		s.unmapped("the address "+addresses[i], why+", so the container gets a new one")
		found = true
		if strings.Contains(addresses[i], ":") {
			addresses[i] = "auto6"
		} else {
			addresses[i] = "auto4"
		}
		return addresses
	}
	s.request.Addresses = replace(slices.Clone(s.request.Addresses))
	for _, n := range s.request.NICs {
		replace(n.Addresses)
	}
	return found
}

// dropRefusedMAC gives up an old MAC address if the cluster denies the caller the choice, and reports whether there was
// one. It keeps an address that the user has chosen.
func (p *plan) dropRefusedMAC(refusal string) bool {
	r := &p.request
	for i, n := range r.AllNICs() {
		chosenByUser := i == 0 && n.MAC != p.old.MAC
		if n.MAC == "" || chosenByUser || !strings.Contains(refusal, "choose a MAC address") {
			continue
		}
		p.unmapped("the MAC address "+n.MAC+" of "+n.Name,
			refusal+"; update the DHCP reservations and filters that use it")
		if i == 0 {
			r.MAC = ""
		} else {
			r.NICs[i-1].MAC = ""
		}
		return true
	}
	return false
}

// addAddress records a static address of the interface.
func (n *nic) addAddress(text string) error {
	a, err := netip.ParseAddr(bare(text))
	if err != nil {
		return fmt.Errorf("%q is not an IP address", text)
	}
	n.addresses = append(n.addresses, a.String()+strings.TrimPrefix(text, bare(text)))
	n.dynamic = n.dynamic && !a.Is4()
	return nil
}
