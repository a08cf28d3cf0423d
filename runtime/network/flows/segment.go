package flows

import (
	"encoding/binary"
	"net/netip"

	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/network/packet"
)

// segment is a TCP segment without data.
type segment struct {
	runtime.FlowEnd // its sender
	flags           byte
	seq, ack        uint32
}

// The lengths of headers without options, in bytes.
const ip4Header, ip6Header, tcpHeader = 20, 40, 20

// packet returns the segment as an IP packet.
func (s segment) packet() []byte {
	return packet.Segment{Flags: s.flags, Sequence: s.seq, Ack: s.ack, Window: 0xffff}.Packet(s.From, s.To)
}

// parseSegment reads the headers of an IP packet. It returns false unless the packet is TCP without IP options.
func parseSegment(b []byte) (s segment, ok bool) {
	var addresses, tcp []byte
	switch {
	case len(b) >= ip4Header+tcpHeader && b[0] == 0x45 && b[9] == unix.IPPROTO_TCP:
		addresses = b[12:ip4Header]
		tcp = b[ip4Header:]
	case len(b) >= ip6Header+tcpHeader && b[0]>>4 == 6 && b[6] == unix.IPPROTO_TCP:
		addresses = b[8:ip6Header]
		tcp = b[ip6Header:]
	default:
		return s, false
	}
	from, _ := netip.AddrFromSlice(addresses[:len(addresses)/2])
	to, _ := netip.AddrFromSlice(addresses[len(addresses)/2:])
	be := binary.BigEndian
	end := runtime.FlowEnd{
		Proto: unix.IPPROTO_TCP, From: netip.AddrPortFrom(from, be.Uint16(tcp)),
		To: netip.AddrPortFrom(to, be.Uint16(tcp[2:])),
	}
	return segment{end, tcp[13], be.Uint32(tcp[4:]), be.Uint32(tcp[8:])}, true
}
