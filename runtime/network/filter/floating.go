package filter

import (
	"net/netip"
	"slices"

	"github.com/google/nftables"
	"github.com/google/nftables/binaryutil"
	"github.com/google/nftables/expr"
	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/network/host/naming"
	"github.com/vzcluster/vzcluster/runtime/network/kernel/flows"
)

// floatingTable is the name of an IPv4 and an IPv6 table. All hosts have the same rules, whichever holds an address. A
// packet that reaches another host is therefore translated to the floating address too, and then dropped by the fence.
const floatingTable = "vzcluster-floating"

// floatingChains collects the table of one version.
type floatingChains struct {
	ipVersion
	published, out, input, forward chain
	sets                           map[string]set
}

// floatingRules returns the table of one version. lans has the interface of each address that this host could hold.
func (v ipVersion) floatingRules(r runtime.Routes, lans map[netip.Addr]string) table {
	const early = 2 // before the NAT of the hosts' own addresses
	c := floatingChains{
		ipVersion: v,
		published: chain{name: "published"},
		out:       natChain("postrouting", nftables.ChainHookPostrouting, *nftables.ChainPriorityNATSource-early),
		input:     chain{name: "input", hook: nftables.ChainHookInput, priority: *nftables.ChainPriorityFilter},
		forward:   chain{name: "forward", hook: nftables.ChainHookForward, priority: *nftables.ChainPriorityFilter},
		sets:      map[string]set{hostSet + v.suffix: v.gatewaySet(r).keys()},
	}
	var forwards []runtime.Forward
	for _, fl := range r.Floating {
		overlay := naming.Overlay(fl.VNI)
		for _, e := range fl.Exits {
			if !v.has(e.Address) {
				continue
			}
			// oifname OVERLAY ct status dnat ct original daddr != ADDRESS meta mark set SIGN
			c.forward.add(goesTo(naming.Padded(overlay)), wasDNATed(), contacted(e.Address, expr.CmpOpNeq),
				setMark(flows.SignMark))
			if lan := lans[e.Address]; lan != "" {
				c.addPorts(e, overlay)
				c.addSources(e, overlay, lan, r.Pools)
				forwards = append(forwards, e.Forwards...)
			}
		}
	}
	if len(c.forward.rules) == 0 {
		return table{}
	}
	c.sets[directSet+v.suffix] = v.directSet(forwards)
	arriving := func(name string, hook *nftables.ChainHook) chain {
		ch := natChain(name, hook, *nftables.ChainPriorityNATDest-early)
		ch.add(goTo(c.published.name))
		return ch
	}
	return table{sets: c.sets, chains: []chain{
		c.published, c.out, c.input, c.forward,
		arriving("prerouting", nftables.ChainHookPrerouting), arriving("output", nftables.ChainHookOutput),
	}}
}

// addPorts forwards the published ports of an address, and closes its others.
func (c *floatingChains) addPorts(e runtime.FloatingExit, overlay string) {
	drop := verdict(expr.VerdictDrop)
	to := header(c.destination, e.Address.AsSlice())
	for _, p := range portProtocols() {
		name := overlay + "-" + p.name
		c.sets[name] = c.portMap(e.Forwards, p.number)
		// ip daddr ADDRESS meta l4proto tcp fib daddr type local dnat to tcp dport map @OVERLAY-tcp
		c.published.add(to, protocol(p.number), toThisHost(), loadPort(p.number),
			c.translateBy(expr.NATTypeDestNAT, name))
	}
	// The ports of other networks and the host's own services would not move with the address.
	c.published.add(to, toThisHost(), c.translate(expr.NATTypeDestNAT, netip.AddrPortFrom(e.Address, 0)))
	// A late segment of a live connection.
	c.input.add(to, protocol(unix.IPPROTO_TCP), hasState(expr.CtStateBitINVALID), drop)
	c.input.add(to, protocol(unix.IPPROTO_TCP), hasState(expr.CtStateBitNEW),
		[]expr.Any{&expr.Reject{Type: unix.NFT_REJECT_TCP_RST}})
	c.input.add(to, protocol(unix.IPPROTO_UDP), hasState(expr.CtStateBitNEW), drop)
}

// addSources chooses the source of the flows that arrive at an address or leave from it.
func (c *floatingChains) addSources(e runtime.FloatingExit, overlay, lan string, pools []runtime.AddressRange) {
	source := c.translate(expr.NATTypeSourceNAT, netip.AddrPortFrom(e.Address, 0))
	fromPool := inPool(e.Pool, true, expr.CmpOpEq)
	leaves := join(fromPool, goesTo(naming.Padded(lan)))
	arrives := join(goesTo(naming.Padded(overlay)), contacted(e.Address, expr.CmpOpEq))
	// The container would send its answers to a host another way.
	c.out.add(arrives, c.notIn(c.source, hostSet), c.keepsAddress(e.Pool, pools), c.keepSource(false))
	c.out.add(arrives, source)

	answers := set{key: c.targetType(), value: c.endType(), elements: map[string]string{}}
	for _, f := range slices.Backward(e.Forwards) { // the first port of a target counts
		answers.elements[targetKey(f.Proto, f.To)] = endKey(netip.AddrPortFrom(e.Address, f.Port))
	}
	c.sets[overlay+"-answers"] = answers
	// This continues a client's connection that an earlier holder had accepted.
	c.out.add(leaves, protocol(unix.IPPROTO_TCP), notSYN(), c.loadTarget(true),
		c.translateBy(expr.NATTypeSourceNAT, overlay+"-answers"))
	c.out.add(leaves, source)
	// NAT would skip it.
	c.forward.add(comesFrom(naming.Padded(overlay)), fromPool, inPool(e.Pool, false, expr.CmpOpNeq),
		hasState(expr.CtStateBitINVALID), verdict(expr.VerdictDrop))
}

// contacted compares the address to which a connection was opened.
func contacted(a netip.Addr, op expr.CmpOp) []expr.Any {
	return []expr.Any{&expr.Ct{Key: expr.CtKeyDST, Register: 1}, &expr.Cmp{Op: op, Register: 1, Data: a.AsSlice()}}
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
