package filter

import (
	"bytes"
	"net"
	"time"

	"github.com/google/nftables"
	"github.com/google/nftables/binaryutil"
	"github.com/google/nftables/expr"
	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime/network/host/naming"
	"github.com/vzcluster/vzcluster/runtime/network/kernel/nft"
	"github.com/vzcluster/vzcluster/runtime/network/packet"
)

// The host that a client has contacted signs the client's frames: it makes its own MAC their source. The rules of the
// container's port learn that MAC, and send the answers to it. A frame without a signature needs no entry, because its
// answers take the default way: to this host, or to the exit of the pool.
//
// In the comments, FLOW is the flowKey of the container's end.

// Names of the sets that each server has for itself, so that a flood fills only its own.
const (
	clientSet = "clients" // a flow, to the MAC of the host that translates it
	askedSet  = "asked"   // a SYN through another host than before, to its source MAC
	briefSet  = "brief"   // the TCP connections that the container has closed, and the UDP exchanges that are new

	// Only servers with a UDP port have these.
	spareSet   = "spare"    // like clientSet, for the new exchanges that it has not taken
	waitingSet = "waiting"  // the exchanges whose latest datagram has no answer yet
	sessionSet = "sessions" // the exchanges that last, and the new ones while those are few
)

// maxClients is the size of a server's maps. The kernel allocates nothing in advance for a multiple of 65,536.
const maxClients = nft.LargeSet

// maxWaiting is the size of waitingSet. It is below nft.LargeSet, so its entries are freed every second.
const maxWaiting = 3 << 16

// unproven limits the entries of clientSet that a single forged packet makes. A flood then leaves half of it free.
func unproven() []expr.Any { return atMost(2000, 10000) }

func atMost(perSecond uint64, burst uint32) []expr.Any {
	return []expr.Any{&expr.Limit{Type: expr.LimitTypePkts, Rate: perSecond, Unit: expr.LimitTimeSecond, Burst: burst}}
}

// Lifetimes of entries. The next packet of the client replaces one that has expired.
const (
	roundTrip      = 5 * time.Second    // during a handshake, and after a close
	unacknowledged = 2 * time.Minute    // after the container's FIN; the longest wait for a retransmission
	timeWait       = 65 * time.Second   // the container's kernel remembers a closed connection for a minute
	connected      = 5 * 24 * time.Hour // as in conntrack
	oneExchange    = 35 * time.Second   // conntrack forgets a UDP exchange after 30 s,
	newExchange    = 2 * time.Second    // unless it has lasted this long
	answered       = time.Second / 10   // in waitingSet; see turns.go for why it is not deleted
)

// takenMAC is the source of the reset which tells a host that a client's address and port are in use.
func takenMAC() net.HardwareAddr { return net.HardwareAddr{2, 0x76, 0x79, 0, 0, 2} }

// server is one IP version of a NIC on this host that has published ports.
type server struct {
	ipVersion
	port string
	mac  string // its bytes
	udp  bool   // a UDP port is published
}

// name returns the name of one of the server's chains or sets.
func (s server) name(object string) string { return s.port + "-" + object + s.suffix }

// addTo adds the server's chains and sets to a table.
func (s server) addTo(t *table) {
	toMAC := set{key: s.flowType(), value: nftables.TypeEtherAddr, timeout: roundTrip, size: maxClients}
	t.sets[s.name(clientSet)] = toMAC
	t.sets[s.name(askedSet)] = toMAC
	t.sets[s.name(briefSet)] = set{key: s.flowType(), timeout: timeWait, size: 2 * maxClients}
	t.chains = append(t.chains, s.received(), s.asks(), s.sent(), s.sentOther(), s.opensOrCloses(), s.refuses())
	if s.udp {
		t.sets[s.name(fragmentSet)] = s.fragmentSet()
		s.addTurns(t)
		t.sets[s.name(spareSet)] = toMAC
		t.sets[s.name(waitingSet)] = set{key: s.flowType(), timeout: roundTrip, size: maxWaiting}
		t.sets[s.name(sessionSet)] = set{key: s.flowType(), timeout: flowTimeout, size: maxClients}
		t.chains = append(t.chains, s.receivedDatagram(), s.newDatagram(), s.sentDatagram())
	}
}

// received returns the chain for the frames that the container's firewall has admitted.
func (s server) received() chain {
	flow := serverFlow{s, true}
	done := verdict(expr.VerdictAccept)
	ch := chain{name: s.name("received")}
	// ether daddr != MAC accept; the bridge floods frames for a MAC that it has not learned
	ch.add(link(0, []byte(s.mac), expr.CmpOpNeq), done)
	ch.add(s.laterFragment(), done)
	segment := join(tcpFlags(packet.SYN|packet.RST, 0), signed(true))
	// ether saddr @gateways FLOW != @brief update @clients { FLOW timeout 5d : ether saddr } accept
	ch.add(segment, flow.isBrief(false), flow.keep(clientSet, connected), done)
	// ether saddr @gateways update @clients { FLOW timeout 5s : ether saddr } accept
	ch.add(segment, flow.keep(clientSet, roundTrip), done)
	ch.add(tcpFlags(packet.SYN|packet.ACK, packet.SYN), goTo(s.name("asks")))
	if s.udp {
		ch.add(protocol(unix.IPPROTO_UDP), goTo(s.name("received-udp")))
	}
	// tcp flags rst ether saddr @gateways ether saddr set FLOW map @clients update @clients { FLOW timeout 5s }
	ch.add(anyTCPFlag(packet.RST), signed(true), flow.readdress(clientSet), flow.keep(clientSet, roundTrip))
	return ch
}

// asks returns the chain for a client's SYN. It changes no entry of clientSet, because only the container knows whether
// the earlier connection with these ports has ended.
func (s server) asks() chain {
	flow := serverFlow{s, true}
	ch := chain{name: s.name("asks")}
	ch.add(flow.forget(askedSet))
	// ether daddr set FLOW map @anchors; ether daddr set FLOW map @clients
	ch.add(flow.key(), valueOf(anchorSet+s.suffix), storeMAC(0))
	ch.add(flow.key(), valueOf(s.name(clientSet)), storeMAC(0))
	// ether saddr @gateways ether daddr . ether saddr != @pairs update @asked { FLOW : ether saddr }
	ch.add(signed(true), otherGateway(), flow.keep(askedSet, roundTrip))
	// The same for a SYN without a signature, but only if its flow has an entry.
	hasEntry := link(0, []byte(s.mac), expr.CmpOpNeq)
	ch.add(hasEntry, link(etherSource, naming.RouterMAC(), expr.CmpOpEq), otherGateway(),
		flow.keep(askedSet, roundTrip))
	ch.add(hasEntry, setMAC(0, []byte(s.mac)))
	return ch
}

// otherGateway matches unless both MACs of a frame stand for the same host. A rule can compare the value of a map only
// as a field of the frame, so the callers put it in place of the container's MAC for a moment.
func otherGateway() []expr.Any {
	source := &expr.Payload{
		DestRegister: unix.NFT_REG32_02, Base: expr.PayloadBaseLLHeader, Offset: etherSource, Len: 6,
	}
	return join(loadMAC(0), []expr.Any{source}, lookup(pairSet, true))
}

// receivedDatagram returns the chain for a client's datagram. The answers go to the host of the latest one.
func (s server) receivedDatagram() chain {
	flow := serverFlow{s, true}
	ch := chain{name: s.name("received-udp")}
	ch.add(s.isTarget(false), flow.keep(waitingSet, roundTrip))
	// ether saddr != @gateways delete @clients { FLOW } delete @spare { FLOW } goto delete-turn
	ch.add(signed(false), flow.forget(clientSet), flow.forget(spareSet), goTo(s.name("delete-turn")))
	// ether daddr set FLOW map @spare; ether daddr set FLOW map @clients
	ch.add(flow.key(), valueOf(s.name(spareSet)), storeMAC(0))
	ch.add(flow.key(), valueOf(s.name(clientSet)), storeMAC(0))
	// ether daddr . ether saddr != @pairs goto new-udp
	ch.add(otherGateway(), goTo(s.name("new-udp")))
	ch.add(setMAC(0, []byte(s.mac)))
	ch.add(flow.prolong())
	return ch
}

// newDatagram returns the chain for a datagram of a new client, or through another host than before.
func (s server) newDatagram() chain {
	flow := serverFlow{s, true}
	ch := chain{name: s.name("new-udp")}
	ch.add(setMAC(0, []byte(s.mac)), flow.forget(clientSet), flow.forget(spareSet), flow.keep(briefSet, newExchange))
	ch.add(atMost(10, fewExchanges), flow.keep(sessionSet, oneExchange))
	ch.add(unproven(), flow.keep(clientSet, oneExchange), verdict(expr.VerdictReturn))
	ch.add(flow.keep(spareSet, roundTrip), verdict(expr.VerdictReturn))
	ch.add(goTo(s.name("write-turn")))
	return ch
}

// sent returns the chain for the frames that the container sends to its gateway. It is short, because every segment
// passes it. TCP sends no fragments.
func (s server) sent() chain {
	const longestACK = 84 // bytes of an IPv4 packet with all TCP options, rounded up; IPv6 does not count its header
	flow := serverFlow{s, false}
	ch := chain{name: s.name("sent")}
	ordinary := tcpFlags(packet.SYN|packet.FIN|packet.RST, 0)
	// ip length < 84 tcp flags ! fin,syn,rst ether daddr set FLOW map @asked goto refuses
	ch.add(s.shorterThan(longestACK), ordinary, flow.readdress(askedSet), goTo(s.name("refuses")))
	// tcp flags ! fin,syn,rst ether daddr set FLOW map @clients accept
	ch.add(ordinary, flow.readdress(clientSet), verdict(expr.VerdictAccept))
	ch.add(ordinary, verdict(expr.VerdictReturn))
	ch.add(protocol(unix.IPPROTO_TCP), goTo(s.name("opens-or-closes")))
	ch.add(goTo(s.name("sent-other")))
	return ch
}

// sentOther returns the chain for the container's datagrams and ICMP errors.
func (s server) sentOther() chain {
	flow := serverFlow{s, false}
	done := verdict(expr.VerdictReturn)
	ch := chain{name: s.name("sent-other")}
	quoted := []string{askedSet, clientSet}
	if s.udp {
		ch.add(s.laterFragment(), s.loadDatagram(), valueOf(s.name(fragmentSet)), storeMAC(0))
		ch.add(s.laterFragment(), done)
		// FLOW @waiting update @waiting { FLOW timeout 100ms }
		ch.add(flow.key(), lookup(s.name(waitingSet), false), flow.keep(waitingSet, answered))
		ch.add(protocol(unix.IPPROTO_UDP), flow.readdress(clientSet), goTo(s.name("sent-udp")))
		ch.add(protocol(unix.IPPROTO_UDP), flow.readdress(spareSet), goTo(s.name("sent-udp")))
		ch.add(protocol(unix.IPPROTO_UDP), s.isTarget(true), goTo(s.name("read-turn")))
		quoted = append(quoted, spareSet)
	}
	for _, name := range quoted {
		ch.add(s.loadQuotedFlow(), valueOf(s.name(name)), storeMAC(0), done)
	}
	return ch
}

// sentDatagram returns the chain for a datagram that a map has readdressed.
func (s server) sentDatagram() chain {
	flow := serverFlow{s, false}
	ch := chain{name: s.name("sent-udp")}
	ch.add(s.leadFragments(s.name(fragmentSet)))
	ch.add(flow.prolong())
	return ch
}

// opensOrCloses returns the chain for the container's segments with SYN, FIN or RST.
func (s server) opensOrCloses() chain {
	flow := serverFlow{s, false}
	done := verdict(expr.VerdictReturn)
	ch := chain{name: s.name("opens-or-closes")}
	// tcp flags syn delete @brief { FLOW } ether daddr set FLOW map @asked, and move the entry to @clients
	// In a flood the entry is only deleted. The ACK of a real client makes a new one.
	ch.add(anyTCPFlag(packet.SYN), flow.forget(briefSet), flow.readdress(askedSet), flow.forget(askedSet),
		flow.forget(clientSet), link(0, naming.RouterMAC(), expr.CmpOpNeq), unproven(),
		flow.keep(clientSet, roundTrip), done)
	// tcp flags rst ether daddr set FLOW map @asked return; the port is closed
	ch.add(anyTCPFlag(packet.RST), flow.readdress(askedSet), done)
	// tcp flags fin update @brief { FLOW }
	ch.add(anyTCPFlag(packet.FIN), flow.keep(briefSet, timeWait))
	// tcp flags fin ether daddr set FLOW map @clients update @clients { FLOW timeout 2m }
	ch.add(anyTCPFlag(packet.FIN), flow.readdress(clientSet), flow.keep(clientSet, unacknowledged), done)
	// ether daddr set FLOW map @clients update @clients { FLOW timeout 5s }
	ch.add(anyTCPFlag(packet.SYN|packet.RST), flow.readdress(clientSet), flow.keep(clientSet, roundTrip))
	return ch
}

// refuses returns the chain for an ACK that answers a SYN: the container has a connection with these ports (RFC 5961).
// If that one is closed, the client resets it and repeats the SYN. Otherwise the ACK becomes a reset for the host of
// the SYN, which makes conntrack forget the attempt; see sourceRules. The reset is far outside of the window, so
// conntrack ignores it if the SYN was only a duplicate.
func (s server) refuses() chain {
	flow := serverFlow{s, false}
	ch := chain{name: s.name("refuses")}
	ch.add(flow.isBrief(true), verdict(expr.VerdictReturn))
	// delete @asked { FLOW } ether saddr set TAKEN
	ch.add(flow.forget(askedSet), setMAC(etherSource, takenMAC()))
	ch.rules = append(ch.rules, ackToReset()...)
	return ch
}

// serverFlow makes the expressions about the flow of a frame that a server receives or sends.
type serverFlow struct {
	server   server
	received bool
}

func (f serverFlow) key() []expr.Any { return f.server.loadFlow(f.received) }

// keyIn loads the key that the flow has in a set. A key has at most five fields, so the salt replaces the protocol.
func (f serverFlow) keyIn(name string) []expr.Any {
	if name == turnSet {
		return f.server.loadEnds(f.received, expr.MetaKeyMARK)
	}
	return f.key()
}

// gateway returns the offset of the MAC that is not the container's.
func (f serverFlow) gateway() uint32 {
	if f.received {
		return etherSource
	}
	return 0
}

// readdress sets the gateway's MAC from a map. It does not match if the map lacks the flow.
func (f serverFlow) readdress(name string) []expr.Any {
	return join(f.keyIn(name), valueOf(f.server.name(name)), storeMAC(f.gateway()))
}

func (f serverFlow) isBrief(want bool) []expr.Any {
	return join(f.key(), lookup(f.server.name(briefSet), !want))
}

// prolong keeps a UDP exchange for flowTimeout, unless it is new.
func (f serverFlow) prolong() []expr.Any {
	return join(f.isBrief(false), f.keep(clientSet, flowTimeout), f.keep(sessionSet, flowTimeout))
}

// keep adds the flow to a set, or sets its lifetime. An entry keeps its MAC. It does not match if the set is full.
func (f serverFlow) keep(name string, lifetime time.Duration) []expr.Any {
	return f.change(name, &expr.Dynset{Operation: unix.NFT_DYNSET_OP_UPDATE, Timeout: lifetime})
}

const dynsetDelete = 2 // NFT_DYNSET_OP_DELETE

func (f serverFlow) forget(name string) []expr.Any {
	return f.change(name, &expr.Dynset{Operation: dynsetDelete})
}

func (f serverFlow) change(name string, how *expr.Dynset) []expr.Any {
	how.SrcRegKey = 1
	how.SetName = f.server.name(name)
	var value expr.Any = &expr.Payload{DestRegister: 4, Base: expr.PayloadBaseLLHeader, Offset: f.gateway(), Len: 6}
	switch name {
	case briefSet, waitingSet, sessionSet: // they have no values
		return append(f.key(), how)
	case saltSet:
		value = &expr.Meta{Key: expr.MetaKeyMARK, Register: 4}
	}
	how.SrcRegData = 4
	return append(f.keyIn(name), value, how)
}

// signed matches the frames with, or without, the MAC of a host as their source. The guard keeps containers from it.
func signed(want bool) []expr.Any { return join(loadMAC(etherSource), lookup(gatewaySet, !want)) }

const tcpFlagsOffset = 13

func tcpFlags(mask, want byte) []expr.Any {
	return join(protocol(unix.IPPROTO_TCP),
		masked(expr.PayloadBaseTransportHeader, tcpFlagsOffset, []byte{mask}, []byte{want}, expr.CmpOpEq))
}

func anyTCPFlag(flags byte) []expr.Any {
	return join(protocol(unix.IPPROTO_TCP),
		masked(expr.PayloadBaseTransportHeader, tcpFlagsOffset, []byte{flags}, []byte{0}, expr.CmpOpNeq))
}

// ackToReset returns the rules that turn an ACK into a reset with the farthest sequence number.
//
// The kernel updates the checksum only for a whole 16-bit word, but Linux 7.3 refuses to write the word that has the
// flags. The first rule therefore writes one byte, which lowers the sum by ACK minus RST. The second adds that amount
// to the urgent pointer, which a reset does not use.
func ackToReset() [][]expr.Any {
	const sequenceOffset, urgentOffset = 4, 18
	return [][]expr.Any{
		// tcp flags set tcp flags ^ (rst | ack)
		flipTCPBits(tcpFlagsOffset, []byte{packet.ACK | packet.RST}, expr.CsumTypeNone),
		// tcp urgptr set tcp urgptr ^ 12
		flipTCPBits(urgentOffset, []byte{0, packet.ACK - packet.RST}, expr.CsumTypeNone),
		// tcp sequence set tcp sequence ^ 0x80000000
		flipTCPBits(sequenceOffset, []byte{0x80, 0, 0, 0}, expr.CsumTypeInet),
	}
}

// flipTCPBits inverts some bits of the field at an offset of the TCP header.
func flipTCPBits(offset uint32, bits []byte, checksum expr.PayloadCsumType) []expr.Any {
	const checksumOffset = 16
	size := uint32(len(bits))
	load := &expr.Payload{DestRegister: 1, Base: expr.PayloadBaseTransportHeader, Offset: offset, Len: size}
	flip := &expr.Bitwise{
		SourceRegister: 1, DestRegister: 1, Len: size, Mask: bytes.Repeat([]byte{0xff}, len(bits)), Xor: bits,
	}
	store := &expr.Payload{
		OperationType: expr.PayloadWrite, SourceRegister: 1, Base: expr.PayloadBaseTransportHeader,
		Offset: offset, Len: size, CsumType: checksum, CsumOffset: checksumOffset,
	}
	return append(protocol(unix.IPPROTO_TCP), load, flip, store)
}

// shorterThan compares the length in the IP header.
func (v ipVersion) shorterThan(length uint16) []expr.Any {
	offset := uint32(4)
	if v.family == unix.NFPROTO_IPV4 {
		offset = 2
	}
	return payload(networkHeader, offset, binaryutil.BigEndian.PutUint16(length), expr.CmpOpLt)
}
