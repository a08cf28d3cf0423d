package agent

import (
	"context"
	"encoding/json"
	"net"
	"net/netip"
	"time"

	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/runtime"
)

const (
	reachAgain = 5 * time.Second // when what the kernel refused is tried again
	rulesEvery = 5 * time.Second // how often the host's rules are looked after
)

// keepReach tells this host's network where containers are, until ctx ends.
func (m *member) keepReach(ctx context.Context) error {
	told := ""
	rules := time.NewTicker(rulesEvery)
	defer rules.Stop()
	for {
		changed := m.store.Changed()
		if s := m.store.State(); s.Settings() != nil {
			r := reachOf(s, m.name)
			raw, _ := json.Marshal(r) // plain values always marshal
			if string(raw) != told {
				told = string(raw)
				if err := m.deps.Engine.Reach(r); err != nil {
					m.log.Warn("this host's network does not know yet where all containers are", "error", err)
					told = ""
				}
			}
		}
		again := make(<-chan time.Time)
		if told == "" {
			again = time.After(reachAgain)
		}
		select {
		case <-ctx.Done():
			return nil
		case <-changed:
		case <-again:
		case <-rules.C:
			if m.flushed(ctx) {
				told = ""
			}
		}
	}
}

// flushed looks whether somebody has flushed this host's firewall, as `systemctl restart nftables` does, and has the rules of
// containers laid down again.
func (m *member) flushed(ctx context.Context) bool {
	flushed, err := m.deps.Engine.Flushed(ctx)
	if err != nil {
		m.log.Warn("it is not known whether the rules for this host's containers are there", "error", err)
	}
	if flushed && m.rec.bareAll() {
		m.log.Info("the rules for this host's containers were not there, and are laid down")
	}
	return flushed
}

// reachOf is what a host must know of where containers are, from the replicated state alone.
func reachOf(s *cluster.State, host string) runtime.Reach {
	r := runtime.Reach{Overlays: map[int][]runtime.Far{}}
	for _, n := range s.Networks() {
		if n.Kind == cluster.NetworkOverlay {
			r.Overlays[n.VNI] = []runtime.Far{}
		}
		for _, pool := range n.Pools {
			p, err := netip.ParsePrefix(pool.Prefix)
			switch {
			case err != nil:
			case n.Kind == cluster.NetworkRouted:
				r.Routed = append(r.Routed, p)
			case n.Kind == cluster.NetworkLAN || n.NAT:
				r.Exits = append(r.Exits, exit(n.VNI, p, pool))
			}
		}
	}
	for _, h := range s.Hosts() {
		if at, ok := hostAddress(s, h.Name); ok && h.Name != host && len(r.Overlays) > 0 {
			r.Hosts = append(r.Hosts, at)
		}
	}
	for _, c := range s.Containers() {
		r.Forwards = append(r.Forwards, forwardsTo(s, c, host)...)
		if c.Host == host || len(r.Overlays) == 0 {
			continue
		}
		at, ok := hostAddress(s, c.Host)
		if !ok {
			continue
		}
		for _, n := range c.AllNICs() {
			network := s.Network(n.Network)
			if network == nil || network.Kind != cluster.NetworkOverlay {
				continue
			}
			r.Overlays[network.VNI] = append(r.Overlays[network.VNI], runtime.Far{
				ID: c.ID, Index: n.Index, MAC: n.MAC, Addresses: addrs(n.Addresses), Host: at,
			})
		}
	}
	return r
}

// exit is the way out for those who have an address of a pool; the state has checked the pool's addresses.
func exit(vni int, prefix netip.Prefix, pool cluster.AddressPool) runtime.Exit {
	e := runtime.Exit{VNI: vni, Pool: prefix}
	e.First, _ = netip.ParseAddr(pool.First)
	e.Last, _ = netip.ParseAddr(pool.Last)
	e.Gateway, _ = netip.ParseAddr(pool.Gateway)
	return e
}

// forwardsTo are the ports of a host that lead to a container: to its first address of each kind that the hosts reach. Into an
// overlay only the container's own host leads, as its gateway; the others lead to the same port there.
func forwardsTo(s *cluster.State, c *cluster.Container, host string) []runtime.Forward {
	if len(c.Ports) == 0 || c.InTrash() {
		return nil
	}
	var all []runtime.Forward
	done := map[bool]bool{}
	lead := func(to netip.Addr, passOn bool) {
		if done[to.Is4()] {
			return
		}
		done[to.Is4()] = true
		for _, p := range c.Ports {
			f := runtime.Forward{Proto: unix.IPPROTO_TCP, Port: p.Host, To: netip.AddrPortFrom(to, p.Container)}
			if p.Proto == "udp" {
				f.Proto = unix.IPPROTO_UDP
			}
			if passOn {
				f.To = netip.AddrPortFrom(to, p.Host)
			}
			all = append(all, f)
		}
	}
	var inner []netip.Addr
	for _, n := range c.AllNICs() {
		switch network := s.Network(n.Network); {
		case !network.Entered():
		case network.Kind == cluster.NetworkOverlay:
			inner = append(inner, addrs(n.Addresses)...)
		default:
			for _, a := range addrs(n.Addresses) {
				lead(a, false)
			}
		}
	}
	at, known := hostAddress(s, c.Host)
	for _, a := range inner {
		if c.Host == host {
			lead(a, false)
		} else if known && at.Is4() == a.Is4() {
			lead(at, true)
		}
	}
	return all
}

func hostAddress(s *cluster.State, name string) (netip.Addr, bool) {
	h := s.Host(name)
	if h == nil {
		return netip.Addr{}, false
	}
	host, _, err := net.SplitHostPort(h.Address)
	if err != nil {
		return netip.Addr{}, false
	}
	a, err := netip.ParseAddr(host)
	return a.Unmap(), err == nil
}

func addrs(cidrs []string) []netip.Addr {
	var out []netip.Addr
	for _, text := range cidrs {
		if p, err := netip.ParsePrefix(text); err == nil {
			out = append(out, p.Addr())
		}
	}
	return out
}
