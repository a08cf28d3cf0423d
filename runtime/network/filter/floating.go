package filter

import (
	"net/netip"

	"github.com/google/nftables"
	"github.com/google/nftables/binaryutil"
	"github.com/google/nftables/expr"
	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/network/naming"
)

// floatingTable is the name of an IPv4 and an IPv6 table. All hosts have the same rules, whichever holds an address. A
// packet that reaches another host is therefore translated to the floating address too, and then dropped by the fence.
const floatingTable = "vzcluster-floating"

// floatingRules returns the table of one version.
func (v ipVersion) floatingRules(r runtime.Routes, lans map[netip.Addr]string) table {
	const early = 2 // before the NAT of the hosts' own addresses
	published := chain{name: "published"}
	out := chain{
		name: "postrouting", nat: true, hook: nftables.ChainHookPostrouting,
		priority: *nftables.ChainPriorityNATSource - early,
	}
	input := chain{name: "input", hook: nftables.ChainHookInput, priority: *nftables.ChainPriorityFilter}
	forward := chain{name: "forward", hook: nftables.ChainHookForward, priority: *nftables.ChainPriorityFilter}
	drop := verdict(expr.VerdictDrop)
	for _, fl := range r.Floating {
		for _, e := range fl.Exits {
			if !v.has(e.Address) || lans[e.Address] == "" {
				continue
			}
			address := e.Address.AsSlice()
			to := header(v.destination, address)
			source := v.translate(expr.NATTypeSourceNAT,
				netip.AddrPortFrom(e.Address, 0))
			fromPool := join(comesFrom(naming.Padded(naming.Overlay(fl.VNI))), inPool(e.Pool, true, expr.CmpOpEq))
			leaves := join(inPool(e.Pool, true, expr.CmpOpEq), goesTo(naming.Padded(lans[e.Address])))
			arrives := []expr.Any{
				&expr.Ct{Key: expr.CtKeyDST, Register: 1}, &expr.Cmp{Op: expr.CmpOpEq, Register: 1, Data: address},
			}
			arrives = join(goesTo(naming.Padded(naming.Overlay(fl.VNI))), arrives)
			// The container would send its answers to these clients another way.
			out.add(arrives, v.in(v.source, hostSet), source)
			for _, f := range e.Forwards {
				published.add(to, toThisHost(), service(f.Proto, f.Port), v.translate(expr.NATTypeDestNAT, f.To))
				if f.Link.IsValid() {
					out.add(arrives, keepsAddress(f, r.Pools), v.load(v.source),
						[]expr.Any{&expr.NAT{Type: expr.NATTypeSourceNAT, Family: uint32(v.family), RegAddrMin: 1}})
				}
				if f.Proto == unix.IPPROTO_TCP { // continues a client's connection that an earlier holder had accepted
					answers := join(header(v.source, f.To.Addr().AsSlice()), protocol(f.Proto),
						transport(0, binaryutil.BigEndian.PutUint16(f.To.Port())), notSYN())
					out.add(leaves, answers, v.translate(expr.NATTypeSourceNAT, netip.AddrPortFrom(e.Address, f.Port)))
				}
			}
			out.add(arrives, source)
			out.add(leaves, source)
			// The ports of other networks and the host's own services would not move with the address.
			published.add(to, toThisHost(), v.translate(expr.NATTypeDestNAT, netip.AddrPortFrom(e.Address, 0)))
			// A late segment of a live connection.
			input.add(to, protocol(unix.IPPROTO_TCP), hasState(expr.CtStateBitINVALID), drop)
			input.add(to, protocol(unix.IPPROTO_TCP), hasState(expr.CtStateBitNEW),
				[]expr.Any{&expr.Reject{Type: unix.NFT_REJECT_TCP_RST}})
			input.add(to, protocol(unix.IPPROTO_UDP), hasState(expr.CtStateBitNEW), drop)
			// NAT would skip it.
			forward.add(fromPool, inPool(e.Pool, false, expr.CmpOpNeq), hasState(expr.CtStateBitINVALID), drop)
		}
	}
	if len(out.rules) == 0 {
		return table{}
	}
	t := table{
		sets:   map[string]set{hostSet + v.suffix: v.gatewaySet(r).keys()},
		chains: []chain{published, out, input, forward},
	}
	arriving := func(name string, hook *nftables.ChainHook) chain {
		return chain{
			name: name, nat: true, hook: hook, priority: *nftables.ChainPriorityNATDest - early,
			rules: [][]expr.Any{goTo(published.name)},
		}
	}
	t.chains = append(t.chains, arriving("prerouting", nftables.ChainHookPrerouting),
		arriving("output", nftables.ChainHookOutput))
	return t
}

// translate replaces an address, and the port unless that is 0.
func (v ipVersion) translate(kind expr.NATType, to netip.AddrPort) []expr.Any {
	nat := &expr.NAT{Type: kind, Family: uint32(v.family), RegAddrMin: 1}
	load := []expr.Any{&expr.Immediate{Register: 1, Data: to.Addr().AsSlice()}}
	if to.Port() != 0 {
		load = append(load, &expr.Immediate{Register: 2, Data: binaryutil.BigEndian.PutUint16(to.Port())})
		nat.RegProtoMin = 2
	}
	return append(load, nat)
}
