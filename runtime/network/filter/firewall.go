package filter

import (
	"net"
	"time"

	"github.com/google/nftables"
	"github.com/google/nftables/binaryutil"
	"github.com/google/nftables/expr"
	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime"
)

// A container's firewall consists of two chains per port, one for each direction. It does not use conntrack, because a
// migrated container continues its connections on a host that has never seen them. For TCP, the rules apply only to the
// initial SYN. An accepted UDP flow is allowed in both directions until it is idle for flowTimeout.

// flowTimeout is how long a UDP flow may be idle.
const flowTimeout = 3 * time.Minute

// filterDirection is the inbound or the outbound half of a firewall.
type filterDirection struct {
	out           bool
	suffix        string
	ip4, ip6      uint32 // offsets of the peer's address
	remote, local uint32 // offsets of the ports
	icmp4, icmp6  []byte // ICMP types that are always accepted: replies, errors and neighbour discovery
}

func filterDirections() []filterDirection {
	neighbours := []byte{1, 2, 3, 4, 129, 130, 131, 132, 133, 134, 135, 136, 143}
	return []filterDirection{
		{
			suffix: "-in", ip4: ip4Source, ip6: ip6Source, remote: 0, local: 2, icmp4: []byte{0, 3, 11, 12},
			icmp6: neighbours,
		},
		{
			out: true, suffix: "-out", ip4: 16, ip6: 24, remote: 2, local: 0, icmp4: []byte{0, 3, 11, 12},
			icmp6: neighbours,
		},
	}
}

// udpFlows returns the set of a port's UDP flows. The key is the peer's address and both port numbers.
func udpFlows(t *nftables.Table, port string, v6 bool) *nftables.Set {
	set := &nftables.Set{
		Table: t, Name: port + "-flows4", Dynamic: true, HasTimeout: true, Timeout: flowTimeout, Concatenation: true,
		Size: 1 << 16,
	}
	set.KeyType = nftables.MustConcatSetType(nftables.TypeIPAddr, nftables.TypeInetService, nftables.TypeInetService)
	if v6 {
		set.Name = port + "-flows6"
		set.KeyType = nftables.MustConcatSetType(nftables.TypeIP6Addr, nftables.TypeInetService,
			nftables.TypeInetService)
	}
	return set
}

// addFirewall adds a port's firewall, and returns the verdicts that enter its two directions. If f is nil, they accept
// everything.
func (t *table) addFirewall(port string, f *runtime.Firewall) (in, out []expr.Any) {
	for _, v6 := range []bool{false, true} {
		t.special = append(t.special, udpFlows(guardTable(), port, v6))
	}
	directions := filterDirections()
	for _, w := range directions {
		t.addChain(port+w.suffix, w.rules(port, f))
	}
	if f == nil {
		return verdict(expr.VerdictAccept), verdict(expr.VerdictAccept)
	}
	return goTo(port + directions[0].suffix), goTo(port + directions[1].suffix)
}

// rules returns the nftables rules for this direction, in order.
func (w filterDirection) rules(port string, f *runtime.Firewall) [][]expr.Any {
	if f == nil {
		return nil
	}
	accept := verdict(expr.VerdictAccept)
	rules := [][]expr.Any{join(protocol(unix.IPPROTO_TCP), notSYN(), accept)} // open connections come first
	for _, v6 := range []bool{false, true} {
		rules = append(rules, join(w.flow(v6), lookup(udpFlows(guardTable(), port, v6).Name, false), accept))
	}
	rules = append(rules,
		join(ether(unix.ETH_P_ARP), accept),
		join(ether(unix.ETH_P_IP), laterFragment(), accept),
		join(ether(unix.ETH_P_IPV6), laterFragment6(), accept))
	for _, m := range w.icmp4 {
		rules = append(rules, join(ether(unix.ETH_P_IP), protocol(unix.IPPROTO_ICMP), transport(0, []byte{m}), accept))
	}
	for _, m := range w.icmp6 {
		rules = append(rules, join(ether(unix.ETH_P_IPV6), protocol(unix.IPPROTO_ICMPV6), transport(0, []byte{m}),
			accept))
	}
	for _, r := range f.Rules {
		if r.Out == w.out {
			rules = append(rules, w.rule(port, r)...)
		}
	}
	last := runtime.FirewallRule{Deny: f.DenyIn}
	if w.out {
		last.Deny = f.DenyOut
	}
	return append(rules, w.rule(port, last)...)
}

// rule translates one firewall rule into an nftables rule per protocol and address family.
func (w filterDirection) rule(port string, r runtime.FirewallRule) [][]expr.Any {
	v4 := ipVersions()[0]
	v6 := ipVersions()[1]
	switch {
	case r.Hosts:
		return append(w.ruleFor(port, r, join(ether(unix.ETH_P_IP), v4.in(w.ip4, hostSet))),
			w.ruleFor(port, r, join(ether(unix.ETH_P_IPV6), v6.in(w.ip6, hostSet)))...)
	case !r.Peer.IsValid():
		return w.ruleFor(port, r, nil)
	case r.Peer.Addr().Is4():
		return w.ruleFor(port, r, join(ether(unix.ETH_P_IP), within(w.ip4, r.Peer.Addr().AsSlice(), r.Peer.Bits())))
	}
	return w.ruleFor(port, r, join(ether(unix.ETH_P_IPV6), within(w.ip6, r.Peer.Addr().AsSlice(), r.Peer.Bits())))
}

// ruleFor translates a firewall rule for the peers that match.
func (w filterDirection) ruleFor(port string, r runtime.FirewallRule, match []expr.Any) [][]expr.Any {
	if r.Deny {
		return eachProtocol(r, func(about []expr.Any) []expr.Any {
			return join(about, match, verdict(expr.VerdictDrop))
		})
	}
	var rules [][]expr.Any
	if r.Proto == 0 || r.Proto == unix.IPPROTO_UDP {
		r := r
		r.Proto = unix.IPPROTO_UDP
		for _, v6 := range []bool{false, true} {
			keep := &expr.Dynset{
				SrcRegKey: 1, SetName: udpFlows(guardTable(), port, v6).Name,
				Operation: uint32(unix.NFT_DYNSET_OP_UPDATE), Timeout: flowTimeout,
			}
			rules = append(rules, eachProtocol(r, func(about []expr.Any) []expr.Any {
				return join(about, match, w.flow(v6), []expr.Any{keep}, verdict(expr.VerdictAccept))
			})...)
		}
	}
	return append(rules, eachProtocol(r,
		func(about []expr.Any) []expr.Any { return join(about, match, verdict(expr.VerdictAccept)) })...)
}

// eachProtocol builds a rule for every protocol that r covers. The port range of r applies to the destination port.
func eachProtocol(r runtime.FirewallRule, rule func(about []expr.Any) []expr.Any) [][]expr.Any {
	switch r.Proto {
	case 0:
		return [][]expr.Any{rule(nil)}
	case unix.IPPROTO_ICMP:
		return [][]expr.Any{rule(protocol(unix.IPPROTO_ICMP)), rule(protocol(unix.IPPROTO_ICMPV6))}
	}
	about := protocol(r.Proto)
	if r.Last > 0 {
		about = join(about, toPorts(r.First, r.Last, expr.CmpOpEq))
	}
	return [][]expr.Any{rule(about)}
}

// toPorts compares the destination port with a range.
func toPorts(first, last uint16, op expr.CmpOp) []expr.Any {
	if first == last { // the kernel compares this without a function call
		return payload(expr.PayloadBaseTransportHeader, 2, binaryutil.BigEndian.PutUint16(first), op)
	}
	return []expr.Any{
		&expr.Payload{DestRegister: 1, Base: expr.PayloadBaseTransportHeader, Offset: 2, Len: 2},
		&expr.Range{
			Op: op, Register: 1, FromData: binaryutil.BigEndian.PutUint16(first),
			ToData: binaryutil.BigEndian.PutUint16(last),
		},
	}
}

// flow loads the key of a UDP flow into the registers, starting at the first.
func (w filterDirection) flow(v6 bool) []expr.Any {
	kind := uint16(unix.ETH_P_IP)
	offset := w.ip4
	size := uint32(4)
	second := uint32(unix.NFT_REG32_01)
	if v6 {
		kind = unix.ETH_P_IPV6
		offset = w.ip6
		size = 16
		second = unix.NFT_REG32_04
	}
	return join(ether(kind), protocol(unix.IPPROTO_UDP), []expr.Any{
		&expr.Payload{DestRegister: 1, Base: expr.PayloadBaseNetworkHeader, Offset: offset, Len: size},
		&expr.Payload{DestRegister: second, Base: expr.PayloadBaseTransportHeader, Offset: w.remote, Len: 2},
		&expr.Payload{DestRegister: second + 1, Base: expr.PayloadBaseTransportHeader, Offset: w.local, Len: 2},
	})
}

// ether matches a frame's protocol.
func ether(kind uint16) []expr.Any {
	return []expr.Any{
		&expr.Meta{Key: expr.MetaKeyPROTOCOL, Register: 1},
		&expr.Cmp{Op: expr.CmpOpEq, Register: 1, Data: binaryutil.BigEndian.PutUint16(kind)},
	}
}

// within matches an address in a prefix.
func within(offset uint32, addr []byte, bits int) []expr.Any {
	return masked(expr.PayloadBaseNetworkHeader, offset, net.CIDRMask(bits, 8*len(addr)), addr, expr.CmpOpEq)
}

// laterFragment matches all fragments of an IPv4 packet except the first. They have no ports and are useless without
// the first.
func laterFragment() []expr.Any {
	return masked(expr.PayloadBaseNetworkHeader, 6, []byte{0x1f, 0xff}, []byte{0, 0}, expr.CmpOpNeq)
}

// laterFragment6 is laterFragment for IPv6.
func laterFragment6() []expr.Any {
	return anyBit(fragmentOffset6(), 0xfff8)
}

// fragmentOffset6 loads the offset of an IPv6 fragment and its flags. It ends the rule for other packets.
func fragmentOffset6() expr.Any {
	return &expr.Exthdr{DestRegister: 1, Type: unix.IPPROTO_FRAGMENT, Offset: 2, Len: 2}
}

// anyBit matches if a field of two bytes has one of these bits.
func anyBit(load expr.Any, bits uint16) []expr.Any {
	return []expr.Any{
		load,
		&expr.Bitwise{
			SourceRegister: 1, DestRegister: 1, Len: 2, Mask: binaryutil.BigEndian.PutUint16(bits), Xor: []byte{0, 0},
		},
		&expr.Cmp{Op: expr.CmpOpNeq, Register: 1, Data: []byte{0, 0}},
	}
}

// notSYN matches TCP segments that do not open a connection.
func notSYN() []expr.Any {
	const syn, ack = 0x02, 0x10
	return masked(expr.PayloadBaseTransportHeader, 13, []byte{syn | ack}, []byte{syn}, expr.CmpOpNeq)
}

func masked(base expr.PayloadBase, offset uint32, mask, want []byte, op expr.CmpOp) []expr.Any {
	size := uint32(len(mask))
	return []expr.Any{
		&expr.Payload{DestRegister: 1, Base: base, Offset: offset, Len: size},
		&expr.Bitwise{SourceRegister: 1, DestRegister: 1, Len: size, Mask: mask, Xor: make([]byte, size)},
		&expr.Cmp{Op: op, Register: 1, Data: want},
	}
}
