package main

import (
	"fmt"
	"net/netip"
	"slices"
	"strconv"
	"strings"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/cluster"
)

// families maps the suffix of the attributes of a pool to its address family.
var families = map[string]string{"": "IPv4", "6": "IPv6"}

func networkKind() kind {
	floating := define("floating", asList, enforced, "with NAT: the floating address, or one of each address family")
	floating.accepts = sameAddresses
	attributes := []attribute{
		define("id", asText, output, "PROJECT/NAME"), projectAttribute(), floating,
		fixed("name", asText, required, "the name, unique in its project"),
		fixed("kind", asText, required, "overlay, vlan, bridge or routed"),
		fixed("vlan", asCount, enforced, "the VLAN ID, for the kind vlan"),
		fixed("bridge", asText, enforced, "the bridge that every host has, for the kind bridge"),
		fixed("vni", asCount, chosen, "the VXLAN ID of an overlay (default: a free one)"),
		fixed("nat", asBool, enforced, "give an overlay outbound access"),
		fixed("encrypted", asBool, chosen, "encrypt an overlay between the hosts"),
	}
	for suffix, family := range families {
		for _, a := range []attribute{
			fixed("pool"+suffix, asText, enforced, "the "+family+" address pool, in CIDR notation"),
			fixed("first"+suffix, asText, chosen, "the first "+family+" address that containers may use"),
			fixed("last"+suffix, asText, chosen, "the last "+family+" address that containers may use"),
			fixed("gateway"+suffix, asText, chosen, "the "+family+" gateway of containers"),
		} {
			a.partOf = "pool" + suffix // a network can get a pool that it lacks
			a.accepts = sameAddresses
			attributes = append(attributes, a)
		}
	}
	return kind{
		name: "network", attributes: attributes, check: checkNetwork, create: createNetwork, update: updateNetwork,
		read: func(s step, o object) (object, error) {
			n, err := findNetwork(s, o)
			return networkObject(n), err
		},
		remove: func(s step, o object) error { return s.cl.DeleteNetwork(s, o.text("id")) },

		creation: func(o object) (api.DryRunStep, error) { return api.DryRunStep{Network: new(networkOf(o))}, nil },
		change: func(_, o, _ object) (api.DryRunStep, error) {
			return api.DryRunStep{Network: new(networkOf(o)), Update: true}, nil
		},
		removal: func(o object) api.DryRunStep { return api.DryRunStep{RemoveNetwork: o.text("id")} },
	}
}

// sameAddresses reports whether two lists have the same addresses or prefixes, in any order and spelling.
func sameAddresses(has, wanted []string) bool {
	normal := func(words []string) (out []string) {
		for _, word := range words {
			if a, err := netip.ParseAddr(word); err == nil {
				word = a.String()
			} else if p, err := netip.ParsePrefix(word); err == nil {
				word = p.Masked().String()
			}
			out = append(out, word)
		}
		slices.Sort(out)
		return out
	}
	return slices.Equal(normal(has), normal(wanted))
}

// suffixOf returns the key in families for a prefix.
func suffixOf(prefix string) string {
	if strings.Contains(prefix, ":") {
		return "6"
	}
	return ""
}

func poolOf(o object, suffix string) cluster.AddressPool {
	return cluster.AddressPool{
		Prefix: o.text("pool" + suffix), First: o.text("first" + suffix), Last: o.text("last" + suffix),
		Gateway: o.text("gateway" + suffix),
	}
}

func checkNetwork(o object) error {
	for suffix, family := range families {
		p := poolOf(o, suffix)
		if p == (cluster.AddressPool{}) {
			continue
		}
		if _, err := netip.ParsePrefix(p.Prefix); err != nil || suffixOf(p.Prefix) != suffix {
			return fmt.Errorf("invalid pool%s %q; use an %s prefix in CIDR notation", suffix, p.Prefix, family)
		}
	}
	return nil
}

// createNetwork leaves the floating address to updateNetwork.
func createNetwork(s step, o object) (object, error) {
	n := networkOf(o)
	n.Floating = nil
	n, err := s.cl.CreateNetwork(s, n)
	return networkObject(n), err
}

func networkOf(o object) api.Network {
	n := api.Network{
		Name: o.text("name"), Project: o.text("project"), Kind: cluster.NetworkKind(o.text("kind")),
		Bridge: o.text("bridge"), NAT: o.on("nat"), Encrypted: o.on("encrypted"),
	}
	n.VLAN, _ = strconv.Atoi(o.text("vlan")) // an omitted one is 0
	n.VNI, _ = strconv.Atoi(o.text("vni"))
	for _, suffix := range []string{"", "6"} {
		if p := poolOf(o, suffix); p.Prefix != "" {
			n.Pools = append(n.Pools, p)
		}
	}
	if len(o["floating"]) > 0 {
		n.Floating = &api.Floating{Addresses: o["floating"]}
	}
	return n
}

func updateNetwork(s step, o, changes object) error {
	n, err := findNetwork(s, o)
	has := networkObject(n)
	for suffix := range families {
		if err == nil && changes.text("pool"+suffix) != "" && has.text("pool"+suffix) == "" {
			_, err = s.cl.AddPool(s, o.text("id"), poolOf(o, suffix))
		}
	}
	if err == nil && changes.has("floating") && !sameAddresses(has["floating"], changes["floating"]) {
		_, err = s.cl.SetFloating(s, o.text("id"), changes["floating"]...)
	}
	return err
}

func networkID(n api.Network) string { return n.Project + "/" + n.Name }

func findNetwork(s step, o object) (api.Network, error) {
	all, err := s.cl.Networks(s)
	if err != nil {
		return api.Network{}, err
	}
	return find(s, o, all, networkID)
}

func networkObject(n api.Network) object {
	o := object{
		"id": {networkID(n)}, "project": {n.Project}, "name": {n.Name}, "kind": {string(n.Kind)},
		"vlan": {strconv.Itoa(n.VLAN)}, "bridge": {n.Bridge}, "vni": {strconv.Itoa(n.VNI)},
		"nat": {strconv.FormatBool(n.NAT)}, "encrypted": {strconv.FormatBool(n.Encrypted)}, "floating": nil,
	}
	if n.Floating != nil {
		o["floating"] = n.Floating.Addresses
	}
	for suffix := range families {
		var p cluster.AddressPool
		for _, pool := range n.Pools {
			if suffixOf(pool.Prefix) == suffix {
				p = pool
			}
		}
		o["pool"+suffix] = []string{p.Prefix}
		o["gateway"+suffix] = []string{p.Gateway}
		o["first"+suffix] = []string{p.First}
		o["last"+suffix] = []string{p.Last}
	}
	return o
}
