package daemon

import (
	"cmp"
	"net"
	"net/netip"
	"slices"
	"strconv"

	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/agent/config"
	"github.com/vzcluster/vzcluster/agent/spec"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/cluster/state"
	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/host/doctor/firewall"
	"github.com/vzcluster/vzcluster/runtime/network/host/naming"
)

// neededTraffic describes what the firewall of this host must accept. s is nil outside of a cluster.
func neededTraffic(s *state.State, cfg config.Config, lan string) firewall.Host {
	own := agentPorts(cfg.Listen, cfg.Gossip.Bind)
	if s == nil || s.Host(cfg.Name) == nil {
		return firewall.Host{Address: addressOf(cfg.Advertise), Joining: own}
	}
	self := s.Host(cfg.Name)
	h := firewall.Host{Address: addressOf(self.Address)}
	var tunnels []runtime.Port
	if !self.Witness {
		tunnels = tunnelPorts(s)
		h.Forwards = spec.Routes(s, cfg).Forwards
		for _, n := range s.Networks() {
			h.Networks = append(h.Networks, probedPools(s, cfg, n, bridgeOf(n, lan))...)
		}
	}
	for _, other := range s.Hosts() {
		if other.Name == self.Name {
			continue
		}
		peer := firewall.Peer{Address: addressOf(other.Address), In: own, Out: agentPorts(other.Address, other.Gossip)}
		if !other.Witness {
			peer.In = slices.Concat(peer.In, tunnels)
			peer.Out = slices.Concat(peer.Out, tunnels)
		}
		h.Peers = append(h.Peers, peer)
		hasTransferAddress := self.TransferAddress != "" || other.TransferAddress != ""
		if hasTransferAddress && !self.Witness && !other.Witness {
			h.Peers = append(h.Peers, firewall.Peer{
				Address: addressOf(cmp.Or(other.TransferAddress, other.Address)), Own: addressOf(self.TransferAddress),
				In: transferPorts(self), Out: transferPorts(other),
			})
		}
	}
	if len(h.Peers) == 0 {
		h.Joining = slices.Concat(own, tunnels)
	}
	return h
}

// addressOf returns the IP address in a host:port, or zero if it has a name.
func addressOf(endpoint string) netip.Addr {
	parsed, _ := netip.ParseAddrPort(endpoint)
	return parsed.Addr().Unmap()
}

func agentPorts(api, gossip string) []runtime.Port {
	port := func(proto byte, endpoint string) runtime.Port {
		_, text, _ := net.SplitHostPort(endpoint) // the configuration was validated
		number, _ := strconv.ParseUint(text, 10, 16)
		return runtime.Port{Proto: proto, Number: uint16(number)}
	}
	return []runtime.Port{port(unix.IPPROTO_TCP, api), port(unix.IPPROTO_TCP, gossip), port(unix.IPPROTO_UDP, gossip)}
}

// transferPorts returns the port of a host's transfer address, if it has one.
func transferPorts(h *cluster.Host) []runtime.Port {
	parsed, err := netip.ParseAddrPort(h.TransferAddress)
	if err != nil {
		return nil
	}
	return []runtime.Port{{Proto: unix.IPPROTO_TCP, Number: parsed.Port()}}
}

func tunnelPorts(s *state.State) (all []runtime.Port) {
	inClear := func(n *cluster.Network) bool { return n.Kind == cluster.NetworkOverlay && !n.Encrypted }
	if slices.ContainsFunc(s.Networks(), inClear) {
		all = append(all, runtime.Port{Proto: unix.IPPROTO_UDP, Number: cluster.OverlayPort})
	}
	if s.Encrypts() {
		all = append(all, runtime.Port{Proto: unix.IPPROTO_UDP, Number: cluster.WireGuardPort})
	}
	return all
}

func bridgeOf(n *cluster.Network, lan string) string {
	switch n.Kind {
	case cluster.NetworkOverlay:
		return naming.Overlay(n.VNI)
	case cluster.NetworkVLAN:
		return naming.VLANPrefix + strconv.Itoa(n.VLAN)
	case cluster.NetworkRouted:
		return naming.Router
	}
	return cmp.Or(n.Bridge, lan)
}

func probedPools(s *state.State, cfg config.Config, n *cluster.Network, bridge string) (all []firewall.Network) {
	if len(n.Pools) == 0 {
		return []firewall.Network{{Bridge: bridge}}
	}
	host := addressOf(s.Host(cfg.Name).Address)
	onLAN := n.Kind == cluster.NetworkLAN
	masqueradesLAN := onLAN && cfg.Network.NAT
	for _, pool := range n.Pools {
		prefix, _ := netip.ParsePrefix(pool.Prefix) // the state has validated the pool
		p := firewall.Network{
			Bridge: bridge, Pool: prefix.Masked(), NAT: n.NAT || masqueradesLAN,
			Overlay: n.Kind == cluster.NetworkOverlay, Routed: n.Kind == cluster.NetworkRouted,
		}
		samples := sampleAddresses(s, cfg.Name, pool)
		p.Container = samples[0]
		p.Other = samples[1]

		asksHost := p.Routed || onLAN || prefix.Contains(host)
		if p.Overlay {
			p.Resolver = runtime.Resolver(p.Container.Is4())
		} else if asksHost && host.Is4() == p.Container.Is4() {
			p.Resolver = host
		}
		all = append(all, p)
	}
	return all
}

// sampleAddresses returns at least two addresses of a pool. Those of the host's running containers come first.
func sampleAddresses(s *state.State, host string, pool cluster.AddressPool) (all []netip.Addr) {
	prefix, _ := netip.ParsePrefix(pool.Prefix)
	for _, c := range s.Containers() {
		if c.Host != host || c.State != cluster.Running {
			continue
		}
		for _, nic := range c.AllNICs() {
			for _, text := range nic.Addresses {
				if a, _ := netip.ParsePrefix(text); prefix.Contains(a.Addr()) {
					all = append(all, a.Addr())
				}
			}
		}
	}
	last, _ := netip.ParseAddr(pool.Last)
	for last.String() == pool.Gateway || slices.Contains(s.Host(host).Addresses, last.String()) {
		last = last.Prev()
	}
	return append(all, last, last.Prev())
}
