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
)

// forwardTable is the table for published ports.
const forwardTable = "vzcluster-ports"

// Names of sets, which come in pairs with the suffixes 4 and 6.
const (
	targetSet = "targets" // the address, protocol and port of each container's end of a published port
	directSet = "direct"  // the addresses of the containers whose clients keep their address
)

// forwardRules returns the table for the published ports of one IP version. pools holds the addresses of containers.
// The number of rules does not depend on the number of ports.
func forwardRules(all []runtime.Forward, pools []runtime.AddressRange, v6 bool) table {
	if len(all) == 0 {
		return table{}
	}
	accept := verdict(expr.VerdictAccept)
	v := versionOf(all[0].To.Addr())
	t := table{sets: map[string]set{targetSet + v.suffix: v.targetSet(all), directSet + v.suffix: v.directSet(all)}}
	in := natChain("prerouting", nftables.ChainHookPrerouting, *nftables.ChainPriorityNATDest)
	own := natChain("output", nftables.ChainHookOutput, *nftables.ChainPriorityNATDest)
	back := natChain("postrouting", nftables.ChainHookPostrouting, *nftables.ChainPriorityNATSource)
	in.add(v.toLoopback(), accept)
	for _, p := range portProtocols() {
		targets := v.portMap(all, p.number)
		t.sets[p.name+"-targets"] = targets
		t.sets[p.name+"-ports"] = targets.keys()
		published := join(loadPort(p.number), lookup(p.name+"-ports", false))
		if !v6 { // the relay listens on one address of 127.0.0.0/8
			relay := netip.AddrPortFrom(v.loopback.Addr().Next(), 0)
			own.add(v.toLoopback(), published, v.translate(expr.NATTypeDestNAT, relay))
		}
		// tcp dport @tcp-ports fib daddr type local dnat to tcp dport map @tcp-targets
		in.add(published, toThisHost(), loadPort(p.number), v.translateBy(expr.NATTypeDestNAT, p.name+"-targets"))
	}
	back.add(goesTo([]byte(naming.OverlayPrefix)), accept) // sourceRules decides
	var links []netip.Prefix
	for _, f := range all {
		if f.Link.IsValid() && !slices.Contains(links, f.Link) {
			links = append(links, f.Link)
			back.add(wasDNATed(), inPool(f.Link, false, expr.CmpOpEq), v.keepsAddress(f.Link, pools), accept)
		}
	}
	// ct status dnat ip daddr . meta l4proto . th dport @targets masquerade
	back.add(wasDNATed(), v.isTarget(false), []expr.Any{&expr.Masq{}})
	own.rules = append(own.rules, in.rules...)
	t.chains = []chain{in, own, back}
	if !v6 { // no ICMP redirects: a client on the container's link must keep sending to this host
		const redirect = 5
		quiet := chain{name: "redirects", hook: nftables.ChainHookOutput}
		quiet.add(protocol(unix.IPPROTO_ICMP), transport(0, []byte{redirect}), verdict(expr.VerdictDrop))
		t.chains = append(t.chains, quiet)
	}
	return t
}

// keepsAddress matches the packets into a pool that need no source NAT. Those of containers always do, because the
// receiver would drop the address of another project. The table must have directSet.
func (v ipVersion) keepsAddress(pool netip.Prefix, pools []runtime.AddressRange) []expr.Any {
	match := join(v.in(v.destination, directSet), inPool(pool, true, expr.CmpOpNeq))
	for _, r := range pools {
		if v.has(r.First) {
			match = join(match, v.inRange(v.source, r, expr.CmpOpNeq))
		}
	}
	return match
}

func (v ipVersion) directSet(all []runtime.Forward) set {
	var direct []netip.Addr
	for _, f := range all {
		if f.Link.IsValid() {
			direct = append(direct, f.To.Addr())
		}
	}
	return v.set(direct)
}

type portProtocol struct {
	name   string
	number byte
}

func portProtocols() []portProtocol {
	return []portProtocol{{"tcp", unix.IPPROTO_TCP}, {"udp", unix.IPPROTO_UDP}}
}

// portMap maps the hosts' ports of one protocol to the addresses and ports of containers.
func (v ipVersion) portMap(all []runtime.Forward, proto byte) set {
	s := set{key: nftables.TypeInetService, value: v.endType(), elements: map[string]string{}}
	for _, f := range all {
		if f.Proto == proto {
			s.elements[portKey(f.Port)] = endKey(f.To)
		}
	}
	return s
}

func portKey(port uint16) string { return string(binaryutil.BigEndian.PutUint16(port)) }

// loadPort matches a protocol and loads the portKey of the destination.
func loadPort(proto byte) []expr.Any {
	return append(protocol(proto),
		&expr.Payload{DestRegister: 1, Base: expr.PayloadBaseTransportHeader, Offset: 2, Len: 2})
}

func (v ipVersion) endType() nftables.SetDatatype {
	return nftables.MustConcatSetType(v.key, nftables.TypeInetService)
}

// endKey encodes a value of endType. Each field is padded to a multiple of four bytes.
func endKey(a netip.AddrPort) string {
	return string(a.Addr().AsSlice()) + portKey(a.Port()) + "\x00\x00"
}

// translateBy replaces an address and a port with the endKey that a map has for the first register.
func (v ipVersion) translateBy(kind expr.NATType, name string) []expr.Any {
	port := unix.NFT_REG32_00 + v.key.Bytes/4
	return append(valueOf(name), &expr.NAT{Type: kind, Family: uint32(v.family), RegAddrMin: 1, RegProtoMin: port})
}

func (v ipVersion) targetType() nftables.SetDatatype {
	return nftables.MustConcatSetType(v.key, nftables.TypeInetProto, nftables.TypeInetService)
}

// targetKey encodes a value of targetType.
func targetKey(proto byte, a netip.AddrPort) string {
	return string(append(a.Addr().AsSlice(), proto, 0, 0, 0)) + portKey(a.Port()) + "\x00\x00"
}

func (v ipVersion) targetSet(all []runtime.Forward) set {
	s := set{key: v.targetType(), elements: map[string]string{}}
	for _, f := range all {
		if v.has(f.To.Addr()) {
			s.elements[targetKey(f.Proto, f.To)] = ""
		}
	}
	return s
}

// loadTarget loads the targetKey of a packet's source, or of its destination.
func (v ipVersion) loadTarget(source bool) []expr.Any {
	address := v.destination
	port := uint32(2)
	if source {
		address = v.source
		port = 0
	}
	next := unix.NFT_REG32_00 + v.key.Bytes/4
	return append(v.load(address), &expr.Meta{Key: expr.MetaKeyL4PROTO, Register: next},
		&expr.Payload{DestRegister: next + 1, Base: expr.PayloadBaseTransportHeader, Offset: port, Len: 2})
}

// isTarget matches if a packet's source, or its destination, is in targetSet.
func (v ipVersion) isTarget(source bool) []expr.Any {
	return join(v.loadTarget(source), lookup(targetSet+v.suffix, false))
}

func toThisHost() []expr.Any {
	return []expr.Any{
		&expr.Fib{Register: 1, FlagDADDR: true, ResultADDRTYPE: true},
		&expr.Cmp{Op: expr.CmpOpEq, Register: 1, Data: binaryutil.NativeEndian.PutUint32(unix.RTN_LOCAL)},
	}
}

// service matches a protocol and destination port.
func service(proto byte, port uint16) []expr.Any {
	return join(protocol(proto), transport(2, binaryutil.BigEndian.PutUint16(port)))
}

// wasDNATed matches connections whose destination was translated.
func wasDNATed() []expr.Any {
	const destinationNAT = 1 << 5 // IPS_DST_NAT
	return hasStatus(destinationNAT)
}

// hasStatus matches connections with any of some IPS_* bits.
func hasStatus(bits uint32) []expr.Any { return compareStatus(bits, expr.CmpOpNeq) }

// compareStatus compares some IPS_* bits of a connection with zero.
func compareStatus(bits uint32, op expr.CmpOp) []expr.Any {
	return []expr.Any{
		&expr.Ct{Key: expr.CtKeySTATUS, Register: 1},
		&expr.Bitwise{
			SourceRegister: 1, DestRegister: 1, Len: 4, Mask: binaryutil.NativeEndian.PutUint32(bits),
			Xor: make([]byte, 4),
		},
		&expr.Cmp{Op: op, Register: 1, Data: make([]byte, 4)},
	}
}
