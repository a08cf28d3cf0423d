package filter

import (
	"net/netip"
	"time"

	"github.com/google/nftables"
	"github.com/google/nftables/binaryutil"
	"github.com/google/nftables/expr"
	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/network/host/naming"
	"github.com/vzcluster/vzcluster/runtime/network/packet"
)

// Names of sets, which come in pairs with the suffixes 4 and 6.
const (
	localSet     = "local"       // the addresses with published ports on this host
	takenSet     = "taken"       // flows that the container already has through another host
	straySet     = "strays"      // flows whose answers have come to this host, which does not translate them
	strayRateSet = "stray-rates" // limits the strays of each address
)

// sourceRules returns the inet table without its anchors. A client of a published port keeps its address, and also its
// port unless it already uses that through another host. Hosts and containers get this host's own address.
func sourceRules(r runtime.Routes) table {
	if !steers(r) {
		return table{}
	}
	t := table{sets: map[string]set{}}
	// The first chain precedes the floating addresses, and the second the masquerade of a client in another overlay.
	repeated := natChain("repeated", nftables.ChainHookPostrouting, *nftables.ChainPriorityNATSource-3)
	out := natChain("postrouting", nftables.ChainHookPostrouting, *nftables.ChainPriorityNATSource-1)
	for _, v := range ipVersions() {
		t.sets[hostSet+v.suffix] = v.gatewaySet(r).keys()
		t.sets[targetSet+v.suffix] = v.targetSet(r.Forwards)
		t.sets[directSet+v.suffix] = v.directSet(r.Forwards)
		t.sets[localSet+v.suffix] = v.localSet(r)
		t.sets[anchorSet+v.suffix] = set{key: v.flowType()}
		t.sets[takenSet+v.suffix] = set{key: v.flowType(), timeout: 10 * time.Second}
		t.sets[straySet+v.suffix] = set{key: v.flowType(), timeout: roundTrip}
		t.sets[strayRateSet+v.suffix] = set{key: v.key, timeout: time.Minute}
		client := v.clientSource()
		t.chains = append(t.chains, client)

		// ct status dnat FLOW @taken snat to ip saddr fully-random
		repeated.add(wasDNATed(), family(v.family), v.loadFlow(true), lookup(takenSet+v.suffix, false),
			v.keepSource(true))
		translate := []expr.Any{&expr.Masq{}}
		if own := v.pick(r.Self.Addresses); own.IsValid() {
			translate = v.translate(expr.NATTypeSourceNAT, netip.AddrPortFrom(own, 0))
		}
		for _, e := range v.overlayExits(r) {
			into := join(family(v.family), goesTo(naming.Padded(naming.Overlay(e.VNI))),
				inPool(e.Pool, false, expr.CmpOpEq))
			out.add(into, v.keepsAddress(e.Pool, r.Pools), v.notIn(v.source, hostSet), notFromThisHost(),
				jump(client.name))
			out.add(into, wasDNATed(), translate)
			out.add(into, header(v.source, e.Gateway.AsSlice()), translate)
		}
	}
	t.chains = append(t.chains, repeated, out, answerChain(r))
	return t
}

// clientSource returns the chain for the first packet of a client that may keep its address.
func (v ipVersion) clientSource() chain {
	ch := chain{name: "client" + v.suffix}
	// Without a handshake, a forged segment would draw the answers of an open connection to this host.
	ch.add(family(v.family), protocol(unix.IPPROTO_TCP), notSYN(), v.notIn(v.destination, localSet),
		verdict(expr.VerdictReturn))
	// FLOW @anchors snat to ip saddr fully-random
	ch.add(family(v.family), v.loadFlow(true), lookup(anchorSet+v.suffix, false), v.keepSource(true))
	ch.add(family(v.family), v.keepSource(false))
	return ch
}

// keepSource ends the search for a source NAT, and leaves the address as it is.
func (v ipVersion) keepSource(newPort bool) []expr.Any {
	nat := &expr.NAT{Type: expr.NATTypeSourceNAT, Family: uint32(v.family), RegAddrMin: 1, FullyRandom: newPort}
	return append(v.load(v.source), nat)
}

// answerChain returns the chain that records and drops two kinds of answers: the resets of server.refuses, and strays.
// The client would get a stray from the wrong address, and reset the connection.
func answerChain(r runtime.Routes) chain {
	const priority = -10           // before the rules that drop invalid packets
	const assured = 1 << 2         // IPS_ASSURED
	const translated = 1<<4 | 1<<5 // IPS_SRC_NAT and IPS_DST_NAT
	accept := verdict(expr.VerdictAccept)
	drop := verdict(expr.VerdictDrop)
	record := func(name string, with ...expr.Any) []expr.Any {
		return []expr.Any{&expr.Dynset{SrcRegKey: 1, SetName: name, Operation: unix.NFT_DYNSET_OP_UPDATE, Exprs: with}}
	}
	ch := chain{name: "forward", hook: nftables.ChainHookForward, priority: priority}
	ch.add(hasStatus(assured), accept)
	for _, v := range ipVersions() {
		// tcp flags rst FLOW @strays drop; the stray has left from a floating address
		ch.add(tcpFlags(packet.RST|packet.ACK, packet.RST), family(v.family), v.loadFlow(true),
			lookup(straySet+v.suffix, false), drop)
	}
	ch.add(notFrom([]byte(naming.OverlayPrefix)), accept)
	ch.add(fromEthernet(), link(etherSource, takenMAC(), expr.CmpOpNeq), hasStatus(translated), accept)
	refusal := join(fromEthernet(), link(etherSource, takenMAC(), expr.CmpOpEq))
	for _, v := range ipVersions() {
		// ether saddr TAKEN update @taken { FLOW }
		ch.add(refusal, family(v.family), v.loadFlow(false), record(takenSet+v.suffix))
	}
	ch.add(refusal, drop)
	for _, v := range ipVersions() {
		for _, e := range v.overlayExits(r) {
			stray := join(family(v.family), inPool(e.Pool, true, expr.CmpOpEq), inPool(e.Pool, false, expr.CmpOpNeq),
				protocol(unix.IPPROTO_TCP), notSYN(), v.isTarget(true))
			rate := &expr.Limit{Type: expr.LimitTypePkts, Rate: 200, Unit: expr.LimitTimeSecond, Burst: 2000}
			// update @stray-rates { ip saddr limit rate 200/second } update @strays { FLOW }
			ch.add(stray, v.load(v.source), record(strayRateSet+v.suffix, rate), v.loadFlow(false),
				record(straySet+v.suffix))
			if !isFloating(r, e.Pool) { // a new holder continues connections from such packets
				ch.add(stray, drop)
			}
		}
	}
	return ch
}

func (v ipVersion) localSet(r runtime.Routes) set {
	local := v.directSet(r.Forwards)
	for _, remote := range r.Overlays {
		for _, nic := range remote {
			for _, a := range nic.Addresses {
				delete(local.elements, string(a.AsSlice()))
			}
		}
	}
	return local
}

func notFromThisHost() []expr.Any {
	return []expr.Any{
		&expr.Fib{Register: 1, FlagSADDR: true, ResultADDRTYPE: true},
		&expr.Cmp{Op: expr.CmpOpNeq, Register: 1, Data: binaryutil.NativeEndian.PutUint32(unix.RTN_LOCAL)},
	}
}
