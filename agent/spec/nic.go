package spec

import (
	"encoding/json"
	"fmt"
	"net/netip"
	"slices"

	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/cluster/state"
	"github.com/vzcluster/vzcluster/runtime"
)

// NICs returns the network interfaces of c. The first one in a network with a gateway gets the default route.
func NICs(s *state.State, c *cluster.Container) ([]runtime.NIC, error) {
	var nics []runtime.NIC
	firewall, err := firewallOf(s, c)
	if err != nil {
		return nil, fmt.Errorf("invalid firewall of container %d: %w", c.ID, err)
	}
	admitHosts(firewall, c.Ports)
	routed := map[bool]bool{} // true: IPv4, false: IPv6
	for _, n := range c.AllNICs() {
		network := s.Network(n.Network)
		if network == nil {
			return nil, fmt.Errorf("network %s of container %d: %w", n.Network, c.ID, cluster.ErrNotFound)
		}
		nic := runtime.NIC{
			Index: n.Index, Name: n.Name, MAC: n.MAC, Firewall: firewall, Segment: Segment(network),
		}
		nic.ServesDHCP = slices.Contains(c.Features, cluster.FeatureDHCPServer)
		nic.Unfiltered = slices.Contains(c.FilterOff, n.Name)
		for _, a := range c.Sources(n.Name) {
			nic.Sources = append(nic.Sources, a.Prefix)
			if a.Claimable(network) {
				nic.Claims = append(nic.Claims, a.Prefix)
			}
		}
		has := map[bool]bool{}
		for _, a := range n.Addresses {
			p, err := netip.ParsePrefix(a)
			if err != nil {
				return nil, fmt.Errorf("container %d has an invalid address %q: %w", c.ID, a, err)
			}
			nic.Addresses = append(nic.Addresses, p)
			has[p.Addr().Is4()] = true
		}
		if lease, _ := c.DHCPLease(n.MAC); n.DHCP {
			if gw, err := netip.ParseAddr(lease.Gateway); err == nil && !routed[true] {
				nic.Gateways = append(nic.Gateways, gw)
				routed[true] = true
			}
			has[true] = false // the gateway of the pool does not apply
		}
		for _, pool := range network.Pools {
			if pool.Gateway == "" {
				continue
			}
			gw, err := netip.ParseAddr(pool.Gateway)
			if err != nil {
				return nil, fmt.Errorf("network %s has an invalid gateway %q: %w", network.Name, pool.Gateway, err)
			}
			if v4 := gw.Is4(); has[v4] && !routed[v4] {
				nic.Gateways = append(nic.Gateways, gw)
				routed[v4] = true
			}
		}
		for _, v4 := range []bool{true, false} {
			if nic.Segment.Routed && has[v4] && !routed[v4] {
				nic.Gateways = append(nic.Gateways, runtime.Router(v4))
				routed[v4] = true
			}
		}
		nics = append(nics, nic)
	}
	return nics, nil
}

// Segment returns what carries a network on a host.
func Segment(n *cluster.Network) runtime.Segment {
	return runtime.Segment{
		Bridge: n.Bridge, VLAN: n.VLAN, VNI: n.VNI, Routed: n.Kind == cluster.NetworkRouted,
		Encrypted: n.Encrypted, MTU: n.MTU,
	}
}

// Fingerprint returns a string that identifies the configuration of nics, ignoring their rates.
func Fingerprint(nics []runtime.NIC) string {
	raw, _ := json.Marshal(WithRates(nics, runtime.Rates{})) // plain values always marshal
	return string(raw)
}

// WithRates returns a copy of nics with the rates r. Rates are updated with the limits, not with the NICs.
func WithRates(nics []runtime.NIC, r runtime.Rates) []runtime.NIC {
	nics = slices.Clone(nics)
	for i := range nics {
		nics[i].Rates = r
	}
	return nics
}

// NetworkFingerprint returns the Fingerprint of the NICs of c.
func NetworkFingerprint(s *state.State, c *cluster.Container) (string, error) {
	nics, err := NICs(s, c)
	return Fingerprint(nics), err
}

// firewallOf combines the firewalls of c and of its project for the runtime. It returns nil if they allow all traffic.
func firewallOf(s *state.State, c *cluster.Container) (*runtime.Firewall, error) {
	f := c.Firewall.Within(s.RulesOf(c.Project).Firewall)
	if f.Empty() {
		return nil, nil
	}
	out := &runtime.Firewall{DenyIn: f.In == cluster.Deny, DenyOut: f.Out == cluster.Deny}
	for _, r := range f.Rules {
		rule, err := firewallRule(r)
		if err != nil {
			return nil, err
		}
		out.Rules = append(out.Rules, rule)
	}
	return out, nil
}

func firewallRule(r cluster.FirewallRule) (runtime.FirewallRule, error) {
	rule := runtime.FirewallRule{
		Out: r.Out, Deny: r.Action == cluster.Deny, First: r.First, Last: r.Last,
		Proto: map[string]byte{"tcp": unix.IPPROTO_TCP, "udp": unix.IPPROTO_UDP, "icmp": unix.IPPROTO_ICMP}[r.Proto],
	}
	if r.Peer == "" {
		return rule, nil
	}
	p, err := netip.ParsePrefix(r.Peer)
	rule.Peer = p.Masked()
	return rule, err
}

// Denials returns the rules and policies of c and of its project that deny. The map leads to them from the rules of the
// runtime.
func Denials(s *state.State, c *cluster.Container) ([]cluster.RuleOrigin, map[runtime.FirewallRule]int) {
	project := s.RulesOf(c.Project).Firewall
	denials := c.Firewall.Denials(project)
	origins := map[runtime.FirewallRule]int{}
	for _, merged := range c.Firewall.Within(project).Denials(nil) {
		rule, _ := firewallRule(merged.FirewallRule) // the state has validated it
		_, hidden := origins[rule]
		if at := cluster.OriginOf(merged.FirewallRule, denials); at >= 0 && !hidden {
			origins[rule] = at
		}
	}
	return denials, origins
}
