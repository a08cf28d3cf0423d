package spec

import (
	"net/netip"
	"slices"

	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/cluster/state"
	"github.com/vzcluster/vzcluster/runtime"
)

// addFloating adds the floating addresses to r, and makes the holder of each the exit of its pool. It leaves out
// the reserved ports.
func addFloating(r *runtime.Routes, s *state.State, reserved func(runtime.Forward) bool) {
	for _, f := range s.FloatingAddresses() {
		out := runtime.Floating{Reserved: f.Reserved()}
		if n := s.Network(f.Network); n != nil && n.NAT {
			out.VNI = n.VNI
		}
		for _, a := range f.Addresses {
			i := slices.IndexFunc(r.Exits,
				func(e runtime.Egress) bool { return e.VNI == out.VNI && e.Pool.Addr().Is4() == a.Is4() })
			if i < 0 {
				continue
			}
			if f.Holder != "" {
				r.Exits[i].Exit = GatewayMAC(f.Holder)
			}
			pool := r.Exits[i].Pool
			out.Exits = append(out.Exits,
				runtime.FloatingExit{
					Address: a, Pool: pool, Forwards: slices.DeleteFunc(forwardsInto(s, pool), reserved),
				})
		}
		r.Floating = append(r.Floating, out)
	}
}

// forwardsInto returns the published ports of the containers with an address in a pool. Clients keep their address
// unless the container might answer them through another NIC.
func forwardsInto(s *state.State, pool netip.Prefix) (all []runtime.Forward) {
	for c := range s.With(state.PublishesPorts) {
		if c.InTrash() {
			continue
		}
		var own []netip.Addr
		for _, n := range c.AllNICs() {
			own = append(own, addrs(n.Addresses)...)
		}
		i := slices.IndexFunc(own, pool.Contains)
		if i < 0 {
			continue
		}
		way, _ := onlyWayOut(s, c, own[i])
		for _, p := range cluster.SinglePorts(c.Ports...) {
			f := runtime.Forward{Proto: hostPort(p).Proto, Port: p.Host, To: netip.AddrPortFrom(own[i], p.Container)}
			if way != nil {
				f.Link = pool
			}
			all = append(all, f)
		}
	}
	return all
}
