package spec

import (
	"crypto/sha256"
	"net"
	"net/netip"
	"slices"
	"strings"

	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/cluster/state"
	"github.com/vzcluster/vzcluster/runtime"
)

// GatewayMAC returns the MAC address that only this host has in the overlays with NAT. It does not depend on the
// host's IP address, and its first byte differs from that of containers.
func GatewayMAC(host string) string {
	sum := sha256.Sum256([]byte(host))
	return net.HardwareAddr(append([]byte{6}, sum[:5]...)).String()
}

// substituteAddress identifies a host that has no IPv6 address of its own, but forwards to a container over IPv6. It is
// in the private network of runtime.Resolver, and never leaves the overlays.
func substituteAddress(host string) netip.Addr {
	a := runtime.Resolver(false).As16()
	sum := sha256.Sum256([]byte(host))
	copy(a[8:], sum[:8])
	return netip.AddrFrom16(a)
}

func hasIPv6NAT(s *state.State) bool {
	return slices.ContainsFunc(s.Networks(), func(n *cluster.Network) bool {
		return n.NAT && slices.ContainsFunc(n.Pools,
			func(p cluster.AddressPool) bool { return strings.Contains(p.Prefix, ":") })
	})
}

// gateways returns host and the other hosts as gateways, or nothing if no overlay has NAT. The address of a gateway
// must identify it, so the one on which its agent listens is preferred. Of the other IP version all are listed, so that
// a new one does not strand the flows of an earlier one.
func gateways(s *state.State, host string, exits []runtime.Egress) (self runtime.Gateway, others []runtime.Gateway) {
	if !slices.ContainsFunc(exits, func(e runtime.Egress) bool { return e.VNI != 0 }) {
		return self, nil
	}
	users := map[netip.Addr]int{}
	ipv6 := hasIPv6NAT(s)
	for _, h := range s.Hosts() {
		for _, a := range parseAddrs(h.Addresses) {
			users[a]++
		}
	}
	shared := func(a netip.Addr) bool {
		return users[a] > 1 || slices.ContainsFunc(exits,
			func(e runtime.Egress) bool { return e.VNI != 0 && e.Pool.Contains(a) })
	}
	for _, h := range s.Workers() {
		g := runtime.Gateway{MAC: GatewayMAC(h.Name)}
		g.Endpoint, _ = hostAddress(s, h.Name)
		own := slices.DeleteFunc(parseAddrs(h.Addresses), shared)
		if g.Endpoint.IsGlobalUnicast() {
			own = slices.Insert(slices.DeleteFunc(own, func(a netip.Addr) bool { return a.Is4() == g.Endpoint.Is4() }),
				0, g.Endpoint)
		}
		if ipv6 && !slices.ContainsFunc(own, netip.Addr.Is6) {
			own = append(own, substituteAddress(h.Name))
		}
		g.Addresses = own
		if h.Name == host {
			self = g
		} else if g.Endpoint.IsValid() {
			others = append(others, g)
		}
	}
	return self, others
}
