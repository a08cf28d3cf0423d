package filter

import (
	"math"
	"net"
	"net/netip"
	"slices"

	"github.com/google/nftables/binaryutil"
	"github.com/google/nftables/expr"
	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/network/host/naming"
	"github.com/vzcluster/vzcluster/runtime/network/packet"
)

// A container's firewall has a chain for each direction of a port. A packet passes if it belongs to a flow that the
// port has admitted (tracking.go), or if the rules allow its sender to open that flow. The second case also restores a
// flow whose entry was lost, and gives the sender nothing that a SYN would not.

// addFirewall adds a port's firewall, and returns the verdicts that enter its two directions. Without a firewall, they
// accept everything.
func (t *table) addFirewall(port string, nic runtime.NIC) (in, out []expr.Any) {
	if nic.Firewall == nil {
		return verdict(expr.VerdictAccept), verdict(expr.VerdictAccept)
	}
	t.addFlowSets(port)
	for _, w := range []way{{port, false}, {port, true}} {
		ch := chain{name: w.chain("")}
		t.addTracking(w, &ch)
		ch.rules = append(ch.rules, w.neighbourRules(nic)...)
		if behindNAT := nic.Segment.VNI != 0; behindNAT && !w.out && nic.Firewall.DenyIn {
			ch.rules = append(ch.rules, formerPeerRules()...)
		}
		for _, r := range rulesOf(nic.Firewall, w.out) {
			ch.rules = append(ch.rules, w.rule(r)...)
		}
		t.chains = append(t.chains, ch, w.admits(), w.denies())
	}
	return goTo(way{port, false}.chain("")), goTo(way{port, true}.chain(""))
}

// way is the inbound or the outbound half of a port's firewall.
type way struct {
	port string
	out  bool
}

func inOrOut(out bool) string {
	if out {
		return "out"
	}
	return "in"
}

// chain returns the name of a chain. The first one has no suffix.
func (w way) chain(suffix string) string { return w.port + "-" + inOrOut(w.out) + suffix }

// peer returns the offset of the peer's address.
func (w way) peer(v ipVersion) uint32 {
	if w.out {
		return v.destination
	}
	return v.source
}

// rulesOf returns the rules of one direction. The last one is the policy.
func rulesOf(f *runtime.Firewall, out bool) []runtime.FirewallRule {
	policy := runtime.FirewallRule{Out: out, Deny: f.DenyIn}
	if out {
		policy.Deny = f.DenyOut
	}
	ofOtherDirection := func(r runtime.FirewallRule) bool { return r.Out != out }
	return append(slices.DeleteFunc(slices.Clone(f.Rules), ofOtherDirection), policy)
}

// neighbourRules accept ARP, neighbour discovery and multicast listener discovery, unless they cross a router.
func (w way) neighbourRules(nic runtime.NIC) [][]expr.Any {
	const firstMessage, listenerReport2, hopLimit = 130, 143, 7
	v6 := ipVersions()[1]
	linkScope := []netip.Prefix{netip.MustParsePrefix("fe80::/10"), netip.MustParsePrefix("ff02::/16")}
	onLink := [][]expr.Any{header(hopLimit, []byte{255}), inPrefix(networkHeader, v6.source, linkScope[0])}
	if w.out { // the container chooses its hop limit, so only the destination proves anything
		onLink = nil
		_, prefixes := byVersion(slices.Concat(linkScope, nic.Addresses, nic.Claims))
		for _, p := range prefixes {
			onLink = append(onLink, inPrefix(networkHeader, v6.destination, p))
		}
	}
	accept := verdict(expr.VerdictAccept)
	rules := [][]expr.Any{join(ether(unix.ETH_P_ARP), accept)}
	for _, near := range onLink {
		rules = append(rules, join(v6.icmpTypes(firstMessage, neighbourAdvertisement), near, accept),
			join(v6.icmpTypes(listenerReport2, listenerReport2), near, accept))
	}
	return rules
}

// formerPeerRules accept an acknowledgement without data that a host has routed to an ephemeral port. After a restart
// or a failover, the hosts make the container's former peers send one, so that the container resets them.
func formerPeerRules() (rules [][]expr.Any) {
	const firstEphemeral = 32768
	routed := join(link(etherSource, naming.RouterMAC(), expr.CmpOpEq), tcpFlags(0xff, packet.ACK),
		toPorts(firstEphemeral, math.MaxUint16, expr.CmpOpEq))
	for _, v := range ipVersions() {
		for _, words := range []byte{5, 8} {
			rules = append(rules, join(routed, ether(v.etherType), v.withoutData(words), verdict(expr.VerdictAccept)))
		}
	}
	return rules
}

// rule translates one firewall rule into an nftables rule per protocol and address family.
func (w way) rule(r runtime.FirewallRule) (rules [][]expr.Any) {
	decision := goTo(w.chain("-admits"))
	if r.Deny {
		decision = w.deny(r)
	}
	for _, traffic := range protocolsOf(r) {
		if !r.Hosts && !r.Peer.IsValid() {
			rules = append(rules, join(traffic, decision))
		}
		for _, v := range ipVersions() {
			if r.Hosts {
				rules = append(rules, join(traffic, ether(v.etherType), v.in(w.peer(v), hostSet), decision))
			} else if v.has(r.Peer.Addr()) {
				peer := inPrefix(networkHeader, w.peer(v), r.Peer)
				rules = append(rules, join(traffic, ether(v.etherType), peer, decision))
			}
		}
	}
	return rules
}

// protocolsOf returns a match for every protocol that r covers. The port range of r applies to the destination port.
func protocolsOf(r runtime.FirewallRule) [][]expr.Any {
	switch {
	case r.Proto == 0:
		return [][]expr.Any{nil}
	case r.Proto == unix.IPPROTO_ICMP:
		return [][]expr.Any{protocol(unix.IPPROTO_ICMP), protocol(unix.IPPROTO_ICMPV6)}
	case r.Last == 0:
		return [][]expr.Any{protocol(r.Proto)}
	}
	return [][]expr.Any{join(protocol(r.Proto), toPorts(r.First, r.Last, expr.CmpOpEq))}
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
