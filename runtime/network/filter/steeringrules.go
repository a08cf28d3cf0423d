package filter

import (
	"net"
	"net/netip"
	"slices"
	"time"

	"github.com/google/nftables"
	"github.com/google/nftables/binaryutil"
	"github.com/google/nftables/expr"
	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/network/host/naming"
	"github.com/vzcluster/vzcluster/runtime/network/kernel/flows"
	"github.com/vzcluster/vzcluster/runtime/network/packet"
)

// steeringTable is the name of two tables. The one of the bridge family readdresses a container's frames from the MAC
// that all gateways share to the MAC of one host. The one of the inet family chooses the source of a flow that this
// host opens into an overlay; see sourceRules.
const steeringTable = "vzcluster-steering"

// Names of sets, which come in pairs with the suffixes 4 and 6.
const (
	anchorSet   = "anchors"   // the container's end of a flow, to the MAC of a host
	fragmentSet = "fragments" // a fragmented datagram, to the MAC that its first fragment was sent to
	senderMap   = "senders"   // the port of a server, to its chain
	receiverMap = "receivers"
)

// Names of the sets of the hosts' MACs.
const (
	gatewaySet = "gateways"
	pairSet    = "pairs" // two MACs that stand for the same host
)

// overlayExits returns the pools of the overlays with NAT that have this version.
func (v ipVersion) overlayExits(r runtime.Routes) (all []runtime.Egress) {
	for _, e := range r.Exits {
		if e.VNI != 0 && versionOf(e.Pool.Addr()) == v {
			all = append(all, e)
		}
	}
	return all
}

// isFloating reports whether a pool has a floating address.
func isFloating(r runtime.Routes, pool netip.Prefix) bool {
	return slices.ContainsFunc(r.Floating, func(f runtime.Floating) bool {
		return slices.ContainsFunc(f.Exits, func(e runtime.FloatingExit) bool { return e.Pool == pool })
	})
}

// steers reports whether the steering tables exist.
func steers(r runtime.Routes) bool {
	return slices.ContainsFunc(r.Exits, func(e runtime.Egress) bool { return e.VNI != 0 })
}

// steeringRules returns the bridge table without its anchors and servers.
func steeringRules(r runtime.Routes) table {
	if !steers(r) {
		return table{}
	}
	const priority = -200 // after the guard and the isolation, which must see the frame as it was sent
	t := table{sets: macSets(r)}
	accept := verdict(expr.VerdictAccept)
	sent := chain{name: "prerouting", hook: nftables.ChainHookPrerouting, priority: priority}
	sent.add(link(0, naming.RouterMAC(), expr.CmpOpNeq), accept)
	for _, v := range ipVersions() {
		t.sets[hostSet+v.suffix] = v.gatewaySet(r)
		t.sets[hostAddressSet+v.suffix] = v.gatewaySet(r).keys()
		t.sets[targetSet+v.suffix] = v.targetSet(r.Forwards)
		t.sets[anchorSet+v.suffix] = set{key: v.flowType(), value: nftables.TypeEtherAddr}
		t.sets[fragmentSet+v.suffix] = v.fragmentSet()
		t.sets[senderMap+v.suffix] = set{key: nftables.TypeIFName}
		t.sets[receiverMap+v.suffix] = set{key: nftables.TypeIFName}
		steer := v.steer()
		t.chains = append(t.chains, steer...)

		exits := v.overlayExits(r)
		if len(exits) > 0 {
			sent.add(ether(v.etherType), jumpByPort(expr.MetaKeyIIFNAME, senderMap+v.suffix))
		}
		for _, e := range exits {
			unchanged := link(0, naming.RouterMAC(), expr.CmpOpEq) // the server's chain may have readdressed it
			from := join(ether(v.etherType), inPool(e.Pool, true, expr.CmpOpEq), unchanged)
			if exit, err := net.ParseMAC(e.Exit); err == nil {
				resolver := runtime.Resolver(e.Pool.Addr().Is4()).AsSlice()
				beyond := join(inPool(e.Pool, false, expr.CmpOpNeq),
					payload(networkHeader, v.destination, resolver, expr.CmpOpNeq))
				sent.add(from, beyond, setMAC(0, exit), goTo(steer[0].name))
			}
			sent.add(from, goTo(steer[0].name))
		}
	}
	t.chains = slices.Concat(t.chains, []chain{sent}, signingChains(r))
	return t
}

// signingChains sign the frames of clients, and pass frames to the chains of their servers; see clientrules.go.
func signingChains(r runtime.Routes) []chain {
	own, err := net.ParseMAC(r.Self.MAC)
	if err != nil {
		return nil
	}
	const priority = 10 // after the container's firewall, so that a denied client leaves no entry
	accept := verdict(expr.VerdictAccept)
	routed := link(etherSource, naming.RouterMAC(), expr.CmpOpEq)
	out := chain{name: "postrouting", hook: nftables.ChainHookPostrouting, priority: priority}
	leaves := chain{name: "leaves"}
	sign := chain{name: "sign"}
	if len(r.Floating) > 0 {
		// meta mark SIGN meta mark set 0 jump sign
		out.add(through(expr.MetaKeyMARK, expr.CmpOpEq, binaryutil.NativeEndian.PutUint32(flows.SignMark)),
			setMark(0), jump(sign.name))
	}
	// oifname != "vz*" accept; the frame leaves the host
	out.add(notTo([]byte(naming.Prefix)), accept)
	// ether saddr ROUTER tcp flags ! syn oifname != "vzx*" accept; a client of this host needs no entry
	out.add(routed, tcpFlags(packet.SYN, 0), notTo([]byte(naming.VXLANPrefix)), accept)
	out.add(routed, goesTo([]byte(naming.VXLANPrefix)), goTo(leaves.name))
	out.add(routed, goesTo([]byte(naming.StandIn(""))), jump(leaves.name)) // it may wake on another host
	for _, v := range ipVersions() {
		out.add(ether(v.etherType), jumpByPort(expr.MetaKeyOIFNAME, receiverMap+v.suffix))
		for _, e := range v.overlayExits(r) {
			if !isFloating(r, e.Pool) {
				leaves.add(ether(v.etherType), inPool(e.Pool, false, expr.CmpOpEq), goTo(sign.name))
			}
		}
		// ip daddr . meta l4proto . th dport @targets ip saddr != @host-addresses ether saddr set OWN
		sign.add(ether(v.etherType), v.isTarget(false), v.notIn(v.source, hostAddressSet), setMAC(etherSource, own))
	}
	return []chain{out, leaves, sign}
}

// hostAddressSet has the keys of the map hostSet, which Linux 6.1 cannot use as a set.
const hostAddressSet = "host-addresses"

// macSets returns gatewaySet and pairSet.
func macSets(r runtime.Routes) map[string]set {
	single := set{key: nftables.TypeEtherAddr, elements: map[string]string{}}
	pairs := set{key: nftables.MustConcatSetType(single.key, single.key), elements: map[string]string{}}
	padded := func(mac net.HardwareAddr) string { return string(mac) + "\x00\x00" }
	for _, g := range append([]runtime.Gateway{r.Self}, r.Gateways...) {
		mac, err := net.ParseMAC(g.MAC)
		if err != nil {
			continue
		}
		single.elements[string(mac)] = ""
		pairs.elements[padded(mac)+padded(mac)] = ""
		if g.MAC == r.Self.MAC && len(r.Floating) == 0 { // a client without a signature has come through this host
			pairs.elements[padded(mac)+padded(naming.RouterMAC())] = ""
		}
	}
	return map[string]set{gatewaySet: single, pairSet: pairs}
}

// steer returns the chains that readdress a frame by its destination or by its anchor. Frames enter the first.
func (v ipVersion) steer() []chain {
	accept := verdict(expr.VerdictAccept)
	to := func(name string) []expr.Any { return join(valueOf(name+v.suffix), storeMAC(0)) }
	segments := chain{name: "steer" + v.suffix}
	others := chain{name: "steer-other" + v.suffix}
	segments.add(v.load(v.destination), to(hostSet), accept)
	segments.add(through(expr.MetaKeyL4PROTO, expr.CmpOpNeq, []byte{unix.IPPROTO_TCP}), goTo(others.name))
	segments.add(v.loadFlow(false), to(anchorSet))
	others.add(v.laterFragment(), v.loadDatagram(), to(fragmentSet))
	others.add(v.laterFragment(), accept)
	others.add(v.loadFlow(false), to(anchorSet), v.leadFragments(fragmentSet+v.suffix))
	others.add(v.loadQuotedFlow(), to(anchorSet))
	return []chain{segments, others}
}

func (v ipVersion) fragmentSet() set {
	key := nftables.MustConcatSetType(v.key, v.key, nftables.TypeMark)
	return set{key: key, value: nftables.TypeEtherAddr, timeout: 2 * time.Second}
}

func (v ipVersion) laterFragment() []expr.Any {
	if v.family == unix.NFPROTO_IPV4 {
		return laterFragment()
	}
	return laterFragment6()
}

// loadDatagram loads the key of fragmentSet.
func (v ipVersion) loadDatagram() []expr.Any {
	const first = unix.NFT_REG32_00
	words := v.key.Bytes / 4
	var id expr.Any = &expr.Exthdr{DestRegister: first + 2*words, Type: unix.IPPROTO_FRAGMENT, Offset: 4, Len: 4}
	if v.family == unix.NFPROTO_IPV4 {
		id = &expr.Payload{DestRegister: first + 2*words, Base: networkHeader, Offset: 4, Len: 2}
	}
	return []expr.Any{
		&expr.Payload{DestRegister: first, Base: networkHeader, Offset: v.source, Len: v.key.Bytes},
		&expr.Payload{DestRegister: first + words, Base: networkHeader, Offset: v.destination, Len: v.key.Bytes},
		id,
	}
}

// moreFragments matches all fragments of a packet except the last.
func (v ipVersion) moreFragments() []expr.Any {
	if v.family == unix.NFPROTO_IPV4 {
		return anyBit(&expr.Payload{DestRegister: 1, Base: networkHeader, Offset: 6, Len: 2}, 0x2000)
	}
	return anyBit(fragmentOffset6(), 1)
}

// leadFragments records the destination MAC of a first fragment in a map. The others have no ports, so they follow it.
func (v ipVersion) leadFragments(name string) []expr.Any {
	return join(v.moreFragments(), v.loadDatagram(), []expr.Any{
		&expr.Payload{DestRegister: 4, Base: expr.PayloadBaseLLHeader, Len: 6},
		&expr.Dynset{SrcRegKey: 1, SrcRegData: 4, SetName: name, Operation: unix.NFT_DYNSET_OP_UPDATE},
	})
}

// loadQuotedFlow matches an ICMP error, and loads the flowKey of the receiver of the packet that it quotes.
func (v ipVersion) loadQuotedFlow() []expr.Any {
	const first, quote = unix.NFT_REG32_00, 8
	const unreachable, firstInformation6 = 3, 128
	isError := join(protocol(unix.IPPROTO_ICMP), transport(0, []byte{unreachable}))
	proto := uint32(9)
	if v.family == unix.NFPROTO_IPV6 {
		isError = join(protocol(unix.IPPROTO_ICMPV6),
			payload(expr.PayloadBaseTransportHeader, 0, []byte{firstInformation6}, expr.CmpOpLt))
		proto = 6
	}
	field := func(word, offset, size uint32) expr.Any {
		return &expr.Payload{
			DestRegister: first + word, Base: expr.PayloadBaseTransportHeader, Offset: quote + offset, Len: size,
		}
	}
	words := v.key.Bytes / 4
	ports := v.destination + v.key.Bytes
	return append(isError, field(0, v.destination, v.key.Bytes), field(words, v.source, v.key.Bytes),
		field(2*words, proto, 1), field(2*words+1, ports+2, 2), field(2*words+2, ports, 2))
}

// jumpByPort jumps to the chain that a map has for the input or output interface.
func jumpByPort(way expr.MetaKey, name string) []expr.Any {
	return join([]expr.Any{&expr.Meta{Key: way, Register: 1}}, verdictOf(name))
}

// verdictOf applies the verdict that a map has for the key in the first register.
func verdictOf(name string) []expr.Any {
	return []expr.Any{&expr.Lookup{SourceRegister: 1, IsDestRegSet: true, SetName: name}}
}

func setMark(mark uint32) []expr.Any {
	return join([]expr.Any{&expr.Immediate{Register: 1, Data: binaryutil.NativeEndian.PutUint32(mark)}}, storeMark())
}

// storeMark sets the packet's mark to the first register.
func storeMark() []expr.Any {
	return []expr.Any{&expr.Meta{Key: expr.MetaKeyMARK, SourceRegister: true, Register: 1}}
}

// valueOf replaces the key in the first register with its value in a map. It does not match if the map lacks the key.
func valueOf(name string) []expr.Any {
	return []expr.Any{&expr.Lookup{SourceRegister: 1, DestRegister: 1, IsDestRegSet: true, SetName: name}}
}

// storeMAC sets the MAC at an offset of a frame to the first register.
func storeMAC(offset uint32) []expr.Any {
	return []expr.Any{&expr.Payload{
		OperationType: expr.PayloadWrite, SourceRegister: 1, Base: expr.PayloadBaseLLHeader, Offset: offset, Len: 6,
	}}
}

func setMAC(offset uint32, mac []byte) []expr.Any {
	return join([]expr.Any{&expr.Immediate{Register: 1, Data: mac}}, storeMAC(offset))
}

// loadFlow loads the flowKey of a packet's sender, or of its receiver.
func (v ipVersion) loadFlow(receiver bool) []expr.Any {
	return v.loadEnds(receiver, expr.MetaKeyL4PROTO)
}

// loadEnds is loadFlow with another field in place of the protocol.
func (v ipVersion) loadEnds(receiver bool, field expr.MetaKey) []expr.Any {
	const first = unix.NFT_REG32_00
	words := v.key.Bytes / 4
	from := v.source
	to := v.destination
	fromPort := uint32(0)
	toPort := uint32(2)
	if receiver {
		from, to = to, from
		fromPort, toPort = toPort, fromPort
	}
	return []expr.Any{
		&expr.Payload{DestRegister: first, Base: expr.PayloadBaseNetworkHeader, Offset: from, Len: v.key.Bytes},
		&expr.Payload{DestRegister: first + words, Base: expr.PayloadBaseNetworkHeader, Offset: to, Len: v.key.Bytes},
		&expr.Meta{Key: field, Register: first + 2*words},
		&expr.Payload{
			DestRegister: first + 2*words + 1, Base: expr.PayloadBaseTransportHeader, Offset: fromPort, Len: 2,
		},
		&expr.Payload{DestRegister: first + 2*words + 2, Base: expr.PayloadBaseTransportHeader, Offset: toPort, Len: 2},
	}
}

// gatewaySet maps the addresses of the gateways to their MACs.
func (v ipVersion) gatewaySet(r runtime.Routes) set {
	s := set{key: v.key, value: nftables.TypeEtherAddr, elements: map[string]string{}}
	for _, g := range append([]runtime.Gateway{r.Self}, r.Gateways...) {
		for _, a := range g.Addresses {
			if mac, err := net.ParseMAC(g.MAC); err == nil && v.has(a) {
				s.elements[string(a.AsSlice())] = string(mac)
			}
		}
	}
	return s
}

// flowType returns the type of a flowKey.
func (v ipVersion) flowType() nftables.SetDatatype {
	port := nftables.TypeInetService
	return nftables.MustConcatSetType(v.key, v.key, nftables.TypeInetProto, port, port)
}

func (v ipVersion) has(a netip.Addr) bool { return a.BitLen() == 8*int(v.key.Bytes) }

// pick returns the first address of this version, or the zero value.
func (v ipVersion) pick(addrs []netip.Addr) netip.Addr {
	for _, a := range addrs {
		if v.has(a) {
			return a
		}
	}
	return netip.Addr{}
}
