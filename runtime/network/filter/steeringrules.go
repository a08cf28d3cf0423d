package filter

import (
	"net"
	"net/netip"
	"time"

	"github.com/google/nftables"
	"github.com/google/nftables/binaryutil"
	"github.com/google/nftables/expr"
	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/network/naming"
)

// steeringTable is the name of two tables. The one of the bridge family readdresses a container's frames from the MAC
// that all gateways share to the MAC of one host. The one of the inet family chooses the source address of a flow
// that this host opens into an overlay, so that the answers find this host.
const steeringTable = "vzcluster-steering"

// Names of sets, which come in pairs with the suffixes 4 and 6.
const (
	anchorSet   = "anchors"   // the container's end of a flow, to the MAC of a host
	fragmentSet = "fragments" // a fragmented datagram, to the MAC that its first fragment was sent to
	presentSet  = "present"   // the address of a container on this host, to its CTID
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

// steeringRules returns the bridge table.
func steeringRules(r runtime.Routes, anchors map[runtime.FlowEnd]string) table {
	const priority = -200 // after the guard and the isolation, which must see the frame as it was sent
	t := table{sets: map[string]set{}}
	sent := chain{name: "prerouting", hook: nftables.ChainHookPrerouting, priority: priority}
	sent.rules = [][]expr.Any{join(link(0, naming.RouterMAC(), expr.CmpOpNeq), verdict(expr.VerdictAccept))}
	for _, v := range ipVersions() {
		exits := v.overlayExits(r)
		if len(exits) == 0 {
			continue
		}
		steer := v.steer()
		for _, e := range exits {
			from := join(ether(v.etherType), inPool(e.Pool, true, expr.CmpOpEq))
			if exit, err := net.ParseMAC(e.Exit); err == nil {
				resolver := runtime.Resolver(e.Pool.Addr().Is4()).AsSlice()
				beyond := join(inPool(e.Pool, false, expr.CmpOpNeq),
					payload(expr.PayloadBaseNetworkHeader, v.destination, resolver, expr.CmpOpNeq))
				sent.add(from, beyond, []expr.Any{&expr.Immediate{Register: 1, Data: exit}}, readdress())
			}
			sent.add(from, goTo(steer.name))
		}
		t.sets[hostSet+v.suffix] = v.gatewaySet(r)
		t.sets[anchorSet+v.suffix] = v.anchorSet(anchors)
		t.sets[fragmentSet+v.suffix] = set{
			key: nftables.MustConcatSetType(v.key, v.key, nftables.TypeMark), value: nftables.TypeEtherAddr,
			timeout: 2 * time.Second,
		}
		t.chains = append(t.chains, steer)
	}
	if len(t.chains) > 0 {
		t.chains = append(t.chains, sent)
	}
	return t
}

// steer returns the chain that readdresses a frame by its destination or by its flow. Only the first fragment of a
// datagram has ports, so the others follow it.
func (v ipVersion) steer() chain {
	accept := verdict(expr.VerdictAccept)
	words := v.key.Bytes / 4
	to := func(name string) []expr.Any { return join(valueOf(name+v.suffix), readdress()) }
	const first = unix.NFT_REG32_00
	datagram := []expr.Any{
		&expr.Payload{DestRegister: first, Base: expr.PayloadBaseNetworkHeader, Offset: v.source, Len: v.key.Bytes},
		&expr.Payload{
			DestRegister: first + words, Base: expr.PayloadBaseNetworkHeader, Offset: v.destination, Len: v.key.Bytes,
		},
	}
	later := laterFragment6()
	more := anyBit(fragmentOffset6(), 1)
	var id expr.Any = &expr.Exthdr{DestRegister: first + 2*words, Type: unix.IPPROTO_FRAGMENT, Offset: 4, Len: 4}
	if v.family == unix.NFPROTO_IPV4 {
		later = laterFragment()
		more = anyBit(&expr.Payload{DestRegister: 1, Base: expr.PayloadBaseNetworkHeader, Offset: 6, Len: 2}, 0x2000)
		id = &expr.Payload{DestRegister: first + 2*words, Base: expr.PayloadBaseNetworkHeader, Offset: 4, Len: 2}
	}
	datagram = append(datagram, id)
	remember := []expr.Any{
		&expr.Payload{DestRegister: 4, Base: expr.PayloadBaseLLHeader, Len: 6},
		&expr.Dynset{
			SrcRegKey: 1, SrcRegData: 4, SetName: fragmentSet + v.suffix, Operation: unix.NFT_DYNSET_OP_UPDATE,
		},
	}
	return chain{name: "steer" + v.suffix, rules: [][]expr.Any{
		join(v.load(v.destination), to(hostSet), accept),
		join(later, datagram, to(fragmentSet), accept),
		join(later, accept),
		join(v.loadFlow(false), to(anchorSet), more, datagram, remember),
	}}
}

// valueOf replaces the key in the first register with its value in a map. It does not match if the map lacks the key.
func valueOf(name string) []expr.Any {
	return []expr.Any{&expr.Lookup{SourceRegister: 1, DestRegister: 1, IsDestRegSet: true, SetName: name}}
}

// readdress sets the destination MAC of a frame to the first register.
func readdress() []expr.Any {
	return []expr.Any{
		&expr.Payload{OperationType: expr.PayloadWrite, SourceRegister: 1, Base: expr.PayloadBaseLLHeader, Len: 6},
	}
}

// loadFlow loads the flowKey of a packet's sender, or of its receiver.
func (v ipVersion) loadFlow(receiver bool) []expr.Any {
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
		&expr.Meta{Key: expr.MetaKeyL4PROTO, Register: first + 2*words},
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

func (v ipVersion) anchorSet(anchors map[runtime.FlowEnd]string) set {
	key := nftables.MustConcatSetType(v.key, v.key, nftables.TypeInetProto, nftables.TypeInetService,
		nftables.TypeInetService)
	s := set{key: key, value: nftables.TypeEtherAddr, elements: map[string]string{}}
	for end, mac := range anchors {
		if v.has(end.From.Addr()) {
			s.elements[flowKey(end)] = mac
		}
	}
	return s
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

// sourceRules returns the inet table. A client of a published port keeps its address only if the container's answers
// come to this host without a rule: the container is here, the client is no host, and no anchor has the same addresses
// and ports. Other flows get this host's own address. That includes those that open during a migration's downtime,
// which its anchors miss.
func sourceRules(r runtime.Routes, anchors map[runtime.FlowEnd]string, present map[netip.Addr]int) table {
	t := table{sets: map[string]set{}}
	priority := *nftables.ChainPriorityNATSource - 1 // before the masquerade of a client in another overlay
	out := chain{name: "postrouting", nat: true, hook: nftables.ChainHookPostrouting, priority: priority}
	for _, v := range ipVersions() {
		exits := v.overlayExits(r)
		if len(exits) == 0 {
			continue
		}
		keeps := join(notFromThisHost(), v.notIn(v.source, hostSet), v.load(v.destination),
			valueOf(presentSet+v.suffix), v.loadFlow(true), lookup(anchorSet+v.suffix, true))
		for _, pool := range r.Pools { // the receiver would drop the address of another project
			if v.has(pool.First) {
				keeps = join(keeps, v.inRange(v.source, pool, expr.CmpOpNeq))
			}
		}
		translate := []expr.Any{&expr.Masq{}}
		if own := v.pick(r.Self.Addresses); own.IsValid() {
			translate = v.translate(expr.NATTypeSourceNAT, netip.AddrPortFrom(own, 0))
		}
		for _, e := range exits {
			into := join(family(v.family), goesTo(naming.Padded(naming.Overlay(e.VNI))),
				inPool(e.Pool, false, expr.CmpOpEq))
			if e.Exit == "" {
				out.add(into, inPool(e.Pool, true, expr.CmpOpNeq), keeps, verdict(expr.VerdictAccept))
			}
			out.rules = append(out.rules, join(into, wasDNATed(), translate),
				join(into, header(v.source, e.Gateway.AsSlice()), translate))
		}
		here := set{key: v.key, value: nftables.TypeMark, elements: map[string]string{}}
		for a, id := range present {
			if v.has(a) {
				here.elements[string(a.AsSlice())] = string(binaryutil.NativeEndian.PutUint32(uint32(id)))
			}
		}
		t.sets[presentSet+v.suffix] = here
		t.sets[anchorSet+v.suffix] = v.anchorSet(anchors).keys()
		t.sets[hostSet+v.suffix] = v.gatewaySet(r).keys()
	}
	if len(out.rules) > 0 {
		t.chains = []chain{out}
	}
	return t
}

func notFromThisHost() []expr.Any {
	return []expr.Any{
		&expr.Fib{Register: 1, FlagSADDR: true, ResultADDRTYPE: true},
		&expr.Cmp{Op: expr.CmpOpNeq, Register: 1, Data: binaryutil.NativeEndian.PutUint32(unix.RTN_LOCAL)},
	}
}
