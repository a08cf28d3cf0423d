package conntrack

import (
	"slices"

	"github.com/vishvananda/netlink/nl"
)

// Attributes for the identifier of ICMP and ICMPv6 echoes, which NAT treats as a port.
const icmpID, icmp6ID = 4, 7

// Creation returns the request for Table.Create that recreates the entry. Checkpoints store such requests.
func (e Entry) Creation() []byte {
	original := e.tuple(nl.CTA_TUPLE_ORIG)
	reply := e.tuple(nl.CTA_TUPLE_REPLY)
	unchanged := e.attributes().only(nl.CTA_TUPLE_ORIG, nl.CTA_TIMEOUT, nl.CTA_MARK, nl.CTA_ZONE, nl.CTA_LABELS,
		ctaHelper, ctaMaster, ctaAdjustOriginal, ctaAdjustReply, ctaSynproxy)
	b := slices.Concat(e.header(), untranslated(original, reply), unchanged)

	// The kernel translates a new entry only if the request names the NAT, and derives the reply tuple from that.
	status := e.Status()
	if status&sourceTranslated != 0 {
		b = append(b, translation(ctaSourceNAT, reply, reply.destination, nl.CTA_PROTO_DST_PORT)...)
	}
	if status&destinationTranslated != 0 {
		b = append(b, translation(ctaDestinationNAT, reply, reply.source, nl.CTA_PROTO_SRC_PORT)...)
	}

	const settable = seenReply | assured | confirmed | FixedTimeout
	b = append(b, attribute(nl.CTA_STATUS, nl.BEUint32Attr(status&settable))...)

	if tcp := e.tcp(); len(tcp) > 0 {
		b = append(b, encodeTCP(
			tcp.without(nl.CTA_PROTOINFO_TCP_FLAGS_ORIGINAL, nl.CTA_PROTOINFO_TCP_FLAGS_REPLY),
			liberalFlags(tcp, nl.CTA_PROTOINFO_TCP_FLAGS_ORIGINAL),
			liberalFlags(tcp, nl.CTA_PROTOINFO_TCP_FLAGS_REPLY))...)
	}
	return b
}

// liberalFlags returns the TCP flags of one direction, with the check of sequence numbers turned off. The kernel does
// not list the windows that it has seen, so it must not check segments against them.
func liberalFlags(tcp attributes, direction uint16) []byte {
	const beLiberal, seenACK, mask = 0x08, 0x20, 0xff
	flags := byte(beLiberal)
	if listed := tcp.get(direction); len(listed) > 0 {
		flags |= listed[0] &^ seenACK
	}
	return attribute(direction, []byte{flags, mask})
}

// untranslated returns the reply tuple that an entry had before NAT changed it.
func untranslated(original, reply tuple) []byte {
	protocol := reply.protocol.without(nl.CTA_PROTO_SRC_PORT, nl.CTA_PROTO_DST_PORT, icmpID, icmp6ID)
	protocol = append(protocol, original.protocol.only(icmpID, icmp6ID)...)
	if port := original.protocol.get(nl.CTA_PROTO_SRC_PORT); port != nil {
		protocol = slices.Concat(protocol, attribute(nl.CTA_PROTO_DST_PORT, port),
			attribute(nl.CTA_PROTO_SRC_PORT, original.protocol.get(nl.CTA_PROTO_DST_PORT)))
	}
	return nested(nl.CTA_TUPLE_REPLY,
		nested(nl.CTA_TUPLE_IP, attribute(original.source, original.addresses.get(original.destination)),
			attribute(original.destination, original.addresses.get(original.source))),
		nested(nl.CTA_TUPLE_PROTO, protocol), reply.all.without(nl.CTA_TUPLE_IP, nl.CTA_TUPLE_PROTO))
}

// translation returns a NAT attribute that maps to one address and port of the reply tuple.
func translation(kind uint16, reply tuple, address, port uint16) []byte {
	const first4, first6, ports, firstPort = 1, 4, 3, 1 // CTA_NAT_* and CTA_PROTONAT_*
	to := attribute(first4, reply.addresses.get(address))
	if reply.source == nl.CTA_IP_V6_SRC {
		to = attribute(first6, reply.addresses.get(address))
	}
	for _, candidate := range []uint16{port, icmpID, icmp6ID} {
		if number := reply.protocol.get(candidate); number != nil {
			return nested(kind, to, nested(ports, attribute(firstPort, number)))
		}
	}
	return nested(kind, to)
}
