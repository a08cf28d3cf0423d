// Package conntrack encodes and decodes the messages of ctnetlink, the kernel's interface to its conntrack table. It
// does not decide which entries matter.
//
// The one rule for callers: copy an entry through Entry.Creation, because the kernel does not restore the NAT of an
// entry from the form in which it lists it.
package conntrack

import (
	"net/netip"
	"slices"

	"github.com/vishvananda/netlink/nl"
	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime"
)

// States of a TCP connection.
const (
	synReceived = 2
	lastACK     = 6 // ESTABLISHED, FIN_WAIT and CLOSE_WAIT lie between synReceived and it
	TimeWait    = 7
	Closed      = 8
)

// Bits of an entry's status.
const (
	seenReply             = 1 << 1
	assured               = 1 << 2
	confirmed             = 1 << 3
	sourceTranslated      = 1 << 4
	destinationTranslated = 1 << 5
	FixedTimeout          = 1 << 10
)

// Entry is the body of a message that lists one entry: a struct nfgenmsg and attributes. Its methods read a missing
// or malformed attribute as zero.
type Entry []byte

// NewEntry returns the entry that the kernel would list for a flow. Only TCP has a state. The timeout is in seconds.
func NewEntry(f runtime.Flow, state uint8, status, timeout uint32) Entry {
	original := f.Ends[0]
	reply := f.Ends[1]

	status = status&(seenReply|assured|FixedTimeout) | confirmed
	if original.From != reply.To {
		status |= sourceTranslated
	}
	if original.To != reply.From {
		status |= destinationTranslated
	}

	e := slices.Concat(key(original), encodeTuple(nl.CTA_TUPLE_REPLY, reply),
		attribute(nl.CTA_TIMEOUT, nl.BEUint32Attr(timeout)), attribute(nl.CTA_STATUS, nl.BEUint32Attr(status)))
	if original.Proto == unix.IPPROTO_TCP {
		e = append(e, encodeTCP(attribute(nl.CTA_PROTOINFO_TCP_STATE, []byte{state}))...)
	}
	return e
}

// Flow returns the two ends of the entry. It returns false for protocols other than TCP and UDP, and for the zones of
// other programs.
func (e Entry) Flow() (f runtime.Flow, ok bool) {
	f.Ends[0] = e.tuple(nl.CTA_TUPLE_ORIG).end()
	f.Ends[1] = e.tuple(nl.CTA_TUPLE_REPLY).end()

	switch f.Ends[0].Proto {
	case unix.IPPROTO_TCP: // in LAST_ACK both ends have sent a FIN, but the data before the second may not have arrived
		state := e.TCPState()
		f.Open = synReceived <= state && state <= lastACK
	case unix.IPPROTO_UDP:
		f.Open = e.Status()&assured != 0
	default:
		return f, false
	}
	return f, e.attributes().get(nl.CTA_ZONE) == nil
}

// Status returns the IPS_* bits.
func (e Entry) Status() uint32 { return e.attributes().number(nl.CTA_STATUS) }

// Timeout returns the seconds until the entry expires.
func (e Entry) Timeout() uint32 { return e.attributes().number(nl.CTA_TIMEOUT) }

// TCPState returns the state of a TCP connection, and 0 for other protocols.
func (e Entry) TCPState() uint8 { return uint8(e.tcp().number(nl.CTA_PROTOINFO_TCP_STATE)) }

// HasMaster reports whether the entry belongs to another connection, as the data connection of FTP does.
func (e Entry) HasMaster() bool { return e.attributes().get(ctaMaster) != nil }

func (e Entry) header() []byte { return e[:min(headerSize, len(e))] }

func (e Entry) attributes() attributes { return attributes(e[len(e.header()):]) }

func (e Entry) tcp() attributes {
	return e.attributes().get(nl.CTA_PROTOINFO).get(nl.CTA_PROTOINFO_TCP)
}

func encodeTCP(parts ...[]byte) []byte {
	return nested(nl.CTA_PROTOINFO, nested(nl.CTA_PROTOINFO_TCP, parts...))
}

// tuple is one direction of an entry.
type tuple struct {
	all, addresses, protocol attributes
	source, destination      uint16 // attribute types of the addresses
}

func (e Entry) tuple(direction uint16) (t tuple) {
	t.all = e.attributes().get(direction)
	t.addresses = t.all.get(nl.CTA_TUPLE_IP)
	t.protocol = t.all.get(nl.CTA_TUPLE_PROTO)
	t.source, t.destination = addressTypes(t.addresses.get(nl.CTA_IP_V4_SRC) != nil)
	return t
}

func addressTypes(ipv4 bool) (source, destination uint16) {
	if ipv4 {
		return nl.CTA_IP_V4_SRC, nl.CTA_IP_V4_DST
	}
	return nl.CTA_IP_V6_SRC, nl.CTA_IP_V6_DST
}

func (t tuple) end() runtime.FlowEnd {
	from, _ := netip.AddrFromSlice(t.addresses.get(t.source))
	to, _ := netip.AddrFromSlice(t.addresses.get(t.destination))
	return runtime.FlowEnd{
		Proto: byte(t.protocol.number(nl.CTA_PROTO_NUM)),
		From:  netip.AddrPortFrom(from, uint16(t.protocol.number(nl.CTA_PROTO_SRC_PORT))),
		To:    netip.AddrPortFrom(to, uint16(t.protocol.number(nl.CTA_PROTO_DST_PORT))),
	}
}

func encodeTuple(direction uint16, e runtime.FlowEnd) []byte {
	from, to := addressTypes(e.From.Addr().Is4())
	return nested(direction,
		nested(nl.CTA_TUPLE_IP, attribute(from, e.From.Addr().AsSlice()), attribute(to, e.To.Addr().AsSlice())),
		nested(nl.CTA_TUPLE_PROTO, attribute(nl.CTA_PROTO_NUM, []byte{e.Proto}),
			attribute(nl.CTA_PROTO_SRC_PORT, nl.BEUint16Attr(e.From.Port())),
			attribute(nl.CTA_PROTO_DST_PORT, nl.BEUint16Attr(e.To.Port()))))
}

// key returns a request that names an entry. The kernel finds an entry by either of its tuples.
func key(e runtime.FlowEnd) []byte {
	return append(header(e.From.Addr()), encodeTuple(nl.CTA_TUPLE_ORIG, e)...)
}
