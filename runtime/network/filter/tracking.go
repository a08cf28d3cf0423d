package filter

import (
	"time"

	"github.com/google/nftables"
	"github.com/google/nftables/binaryutil"
	"github.com/google/nftables/expr"
	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime/network/packet"
)

// A port records the flows that its firewall has admitted in dynamic sets. Conntrack would need a module for bridges,
// and shares its table with the host. A key is the flowKey of the container's end, unless noted otherwise.

// Names of the sets of a port, which has each for IPv4 and IPv6.
const (
	tcpSet   = "tcp-"   // followed by the direction of the first packet, so that a flood fills only one
	otherSet = "other-" // like tcpSet, for UDP and ping
	finSet   = "fins"   // the ends that have sent a FIN
	cutSet   = "cut"    // the answering ends of the flows that new rules refuse; they must not pass as openers
)

// reviewedSet holds a hash of the rules with which the flows of a port were last compared.
const reviewedSet = "reviewed"

// Names of the sets that all ports share. They let the segments of flows.Signal pass.
const (
	claimedSet = "claimed" // the connections that only the container's sockets show, until the peer confirms them
	endingSet  = "ending"  // the connections that the agent resets
)

// Lifetimes of entries, in addition to those in clientrules.go.
const (
	flowTimeout = 3 * time.Minute  // how long a UDP flow may be idle
	unanswered  = 10 * time.Second // a handshake or a ping
	halfClosed  = time.Hour        // in finSet
)

// flowSet returns the name of a set of a port.
func (v ipVersion) flowSet(port, kind string) string { return port + "-" + kind + v.suffix }

func (t *table) addFlowSets(port string) {
	t.special = append(t.special,
		&nftables.Set{Name: port + "-" + reviewedSet, KeyType: nftables.TypeMark, Dynamic: true, Size: 1 << 16})
	for _, v := range ipVersions() {
		large := set{key: v.flowType(), timeout: connected, size: maxClients}
		for _, opener := range []string{"in", "out"} {
			t.sets[v.flowSet(port, tcpSet+opener)] = large
			t.sets[v.flowSet(port, otherSet+opener)] = set{key: v.flowType(), timeout: flowTimeout}
		}
		t.sets[v.flowSet(port, cutSet)] = large
		t.sets[v.flowSet(port, finSet)] = set{key: v.flowType(), timeout: halfClosed, size: 2 * maxClients}
		t.sets[v.flowSet(port, fragmentSet)] = set{key: v.fragmentSet().key, timeout: unanswered}
	}
}

func (t *table) addSignalSets() {
	for _, v := range ipVersions() {
		for _, name := range []string{claimedSet, endingSet} {
			t.sets[name+v.suffix] = set{key: v.flowType(), timeout: roundTrip, size: maxClients}
		}
	}
}

// lane is one IP version of a way.
type lane struct {
	way
	ipVersion
}

func (w way) lanes() []lane { return []lane{{w, ipVersions()[0]}, {w, ipVersions()[1]}} }

// set returns the name of a set of the port.
func (l lane) set(kind string) string { return l.flowSet(l.port, kind) }

// flow loads the key of a segment or a datagram.
func (l lane) flow() []expr.Any { return l.loadFlow(!l.out) }

// has matches if a set of the port has a key.
func (l lane) has(kind string, key []expr.Any) []expr.Any {
	return join(ether(l.etherType), key, lookup(l.set(kind), false))
}

// isSignalled matches if a set that all ports share has the flow.
func (l lane) isSignalled(set string) []expr.Any {
	return join(ether(l.etherType), l.flow(), lookup(set+l.suffix, false))
}

// keep adds a key to a set of the port, or sets its lifetime. It does not match if the set is full.
func (l lane) keep(kind string, key []expr.Any, lifetime time.Duration) []expr.Any {
	update := &expr.Dynset{SrcRegKey: 1, SetName: l.set(kind), Operation: unix.NFT_DYNSET_OP_UPDATE, Timeout: lifetime}
	return join(ether(l.etherType), key, []expr.Any{update})
}

// forgetFINs removes both ends of a connection from finSet.
func (l lane) forgetFINs() []expr.Any {
	remove := []expr.Any{&expr.Dynset{SrcRegKey: 1, SetName: l.set(finSet), Operation: dynsetDelete}}
	return join(ether(l.etherType), l.loadFlow(false), remove, l.loadFlow(true), remove)
}

// addTracking appends to a chain the rules for the packets that the user's rules do not decide.
func (t *table) addTracking(w way, ch *chain) {
	pass := chain{name: w.chain("-passes")}
	for _, l := range w.lanes() { // open connections come first
		ch.add(l.openConnection(tcpSet + "in"))
		ch.add(l.openConnection(tcpSet + "out"))
		pass.add(ether(l.etherType), l.moreFragments(), l.keep(fragmentSet, l.loadDatagram(), unanswered))
	}
	pass.add(verdict(expr.VerdictAccept))
	t.chains = append(t.chains, pass)
	for _, l := range w.lanes() {
		ch.add(ether(l.etherType), l.laterFragment(), l.has(fragmentSet, l.loadDatagram()), verdict(expr.VerdictAccept))
		for _, opener := range []string{"in", "out"} {
			segments := l.segments(tcpSet + opener)
			t.chains = append(t.chains, segments)
			ch.add(protocol(unix.IPPROTO_TCP), notSYN(), l.has(tcpSet+opener, l.flow()), goTo(segments.name))
			ch.add(protocol(unix.IPPROTO_UDP), l.has(otherSet+opener, l.flow()),
				l.keep(otherSet+opener, l.flow(), flowTimeout), goTo(pass.name))
		}
	}
	t.addChain(w.chain("-headers"), firewallHeaderRules())
	ch.add(jump(w.chain("-headers")))
	for _, l := range w.lanes() {
		ch.rules = append(ch.rules, l.icmpRules()...)
		ch.rules = append(ch.rules, l.cutRules()...)
	}
}

func plainSegment() []expr.Any { return tcpFlags(packet.SYN|packet.FIN|packet.RST, 0) }

// openConnection accepts nearly all segments of the connections in a set.
func (l lane) openConnection(kind string) []expr.Any {
	match := join(ether(l.etherType), plainSegment())
	if l.family == unix.NFPROTO_IPV4 { // a router may fragment it, and the first fragment must be recorded
		match = join(match, masked(networkHeader, 6, []byte{0x3f, 0xff}, []byte{0, 0}, expr.CmpOpEq))
	}
	return join(match, l.has(kind, l.flow()), l.loadFlow(false), lookup(l.set(finSet), true),
		l.keep(kind, l.flow(), connected), verdict(expr.VerdictAccept))
}

// segments returns the chain for the other segments of those connections. It shortens the lifetime of an entry until
// the peer answers, and for good once both ends have closed.
func (l lane) segments(kind string) chain {
	sender := l.loadFlow(false)
	receiver := l.loadFlow(true)
	ch := chain{name: l.chain("-" + kind + l.suffix)}
	ch.add(anyTCPFlag(packet.SYN), l.keep(kind, l.flow(), unanswered))
	ch.add(anyTCPFlag(packet.FIN), l.keep(kind, l.flow(), flowTimeout), l.keep(finSet, sender, halfClosed))
	ch.add(anyTCPFlag(packet.RST), l.keep(kind, l.flow(), roundTrip), l.forgetFINs())
	ch.add(l.has(finSet, sender), l.has(finSet, receiver), l.keep(kind, l.flow(), roundTrip),
		l.keep(finSet, sender, roundTrip), l.keep(finSet, receiver, roundTrip))
	ch.add(goTo(l.chain("-passes")))
	return ch
}

// admits returns the chain for the packets that the user's rules allow. If a set is full, the packet passes, but its
// answer needs a rule of its own.
func (w way) admits() chain {
	opener := inOrOut(w.out)
	ch := chain{name: w.chain("-admits")}
	for _, l := range w.lanes() {
		ch.add(plainSegment(), l.isSignalled(claimedSet), goTo(w.chain("-passes"))) // its peer is the opener
		record := l.keep(tcpSet+opener, l.flow(), unanswered)
		ch.add(tcpFlags(packet.SYN|packet.ACK|packet.RST, packet.SYN), l.forgetFINs(), record)
		ch.add(tcpFlags(packet.SYN|packet.RST, 0), record)
		ch.add(protocol(unix.IPPROTO_UDP), l.keep(otherSet+opener, l.flow(), flowTimeout))
		request, _ := l.echoTypes()
		ch.add(l.icmpTypes(request, request), l.keep(otherSet+opener, l.ping(), unanswered))
	}
	ch.add(goTo(w.chain("-passes")))
	return ch
}

// firewallHeaderRules drop the packets that hide their protocol or their ports from the rules.
func firewallHeaderRules() [][]expr.Any {
	pass := verdict(expr.VerdictReturn)
	drop := verdict(expr.VerdictDrop)
	knownProtocol := []expr.Any{&expr.Meta{Key: expr.MetaKeyL4PROTO, Register: 1}}
	return [][]expr.Any{
		join(ether(unix.ETH_P_IP), laterFragment(), pass),
		join(ether(unix.ETH_P_IPV6), laterFragment6(), pass),
		join(protocol(unix.IPPROTO_TCP), hasTransportByte(tcpFlagsOffset), pass),
		join(protocol(unix.IPPROTO_UDP), hasTransportByte(udpHeaderSize-1), pass),
		join(protocol(unix.IPPROTO_TCP), drop),
		join(protocol(unix.IPPROTO_UDP), drop),
		join(knownProtocol, pass),
		join(ether(unix.ETH_P_IP), drop),
		join(ether(unix.ETH_P_IPV6), drop),
		join(ether(unix.ETH_P_8021Q), drop), // the kernel has removed the first tag
		join(ether(unix.ETH_P_8021AD), drop),
	}
}

// cutRules pass the segments of flows.Signal, and drop the answers of the flows that were cut.
func (l lane) cutRules() (rules [][]expr.Any) {
	accept := verdict(expr.VerdictAccept)
	claimed := l.isSignalled(claimedSet)
	ending := l.isSignalled(endingSet)
	if l.out {
		rules = append(rules, join(l.withoutData(5), claimed, accept))
	} else {
		rules = append(rules, join(plainSegment(), claimed, l.keep(tcpSet+"in", l.flow(), connected), accept))
	}
	cut := join(l.has(cutSet, l.loadFlow(false)), verdict(expr.VerdictDrop))
	return append(rules,
		join(l.withoutData(5), ending, accept),
		join(l.withoutData(8), ending, accept), // with timestamps
		join(protocol(unix.IPPROTO_TCP), notSYN(), cut),
		join(protocol(unix.IPPROTO_UDP), cut))
}

// withoutData matches a segment other than a SYN whose frame ends after a TCP header of so many 32-bit words.
func (v ipVersion) withoutData(words byte) []expr.Any {
	const headerLength = 12
	size := v.destination + v.key.Bytes + 4*uint32(words)
	return join(tcpFlags(packet.SYN, 0), transport(headerLength, []byte{words << 4}),
		through(expr.MetaKeyLEN, expr.CmpOpEq, binaryutil.NativeEndian.PutUint32(size)))
}

// icmpRules accept the answer to an admitted ping, and an error about an admitted flow on its way to that flow's end.
func (l lane) icmpRules() (rules [][]expr.Any) {
	const identifier = 4
	pass := goTo(l.chain("-passes"))
	_, reply := l.echoTypes()
	pings := otherSet + inOrOut(!l.out)
	rules = append(rules, join(l.icmpTypes(reply, reply), l.has(pings, l.ping()), pass))
	errorTypes := [][]expr.Any{l.icmpTypes(1, 4)}
	if l.family == unix.NFPROTO_IPV4 {
		errorTypes = [][]expr.Any{l.icmpTypes(3, 3), l.icmpTypes(11, 12)}
	}
	for _, isError := range errorTypes {
		rules = append(rules, join(isError, l.has(pings, l.quoted(identifier, identifier)), pass))
		for _, kind := range []string{tcpSet + "in", tcpSet + "out", otherSet + "in", otherSet + "out"} {
			rules = append(rules, join(isError, l.has(kind, l.quoted(0, 2)), pass))
		}
	}
	return rules
}

// ping loads the key of an echo request or reply. Its identifier stands for both ports.
func (l lane) ping() []expr.Any {
	key := l.flow()
	for _, port := range key[3:] {
		port.(*expr.Payload).Offset = 4
	}
	return key
}

// quoted loads the key of the packet that an ICMP error quotes, which has its ports at these offsets. The destination
// of the error stands for the source of that packet, so that the error can go nowhere else.
func (l lane) quoted(sourcePort, destinationPort uint32) []expr.Any {
	const quote, first = 8, unix.NFT_REG32_00
	words := l.key.Bytes / 4
	ports := l.destination + l.key.Bytes
	proto := uint32(6)
	if l.family == unix.NFPROTO_IPV4 {
		proto = 9
	}
	var sender, receiver uint32 = 0, 1 // positions in the key; the container's end is first
	if l.out {
		sender, receiver = receiver, sender
	}
	field := func(word, offset, size uint32) expr.Any {
		return &expr.Payload{
			DestRegister: first + word, Base: expr.PayloadBaseTransportHeader, Offset: quote + offset, Len: size,
		}
	}
	return []expr.Any{
		&expr.Payload{DestRegister: first + sender*words, Base: networkHeader, Offset: l.destination, Len: l.key.Bytes},
		field(receiver*words, l.destination, l.key.Bytes),
		field(2*words, proto, 1),
		field(2*words+1+sender, ports+sourcePort, 2),
		field(2*words+1+receiver, ports+destinationPort, 2),
	}
}

func (v ipVersion) echoTypes() (request, reply byte) {
	if v.family == unix.NFPROTO_IPV4 {
		return 8, 0
	}
	return 128, 129
}

// icmpTypes matches a range of the messages of this version's ICMP.
func (v ipVersion) icmpTypes(first, last byte) []expr.Any {
	icmp := protocol(unix.IPPROTO_ICMPV6)
	if v.family == unix.NFPROTO_IPV4 { // Linux 6.1 would read the data of a later fragment as a header
		atStart := masked(networkHeader, 6, []byte{0x1f, 0xff}, []byte{0, 0}, expr.CmpOpEq)
		icmp = join(protocol(unix.IPPROTO_ICMP), atStart)
	}
	if first == last {
		return join(ether(v.etherType), icmp, transport(0, []byte{first}))
	}
	return join(ether(v.etherType), icmp, hasTransportByte(0), []expr.Any{
		&expr.Range{Op: expr.CmpOpEq, Register: 1, FromData: []byte{first}, ToData: []byte{last}},
	})
}
