package flows

import (
	"encoding/binary"
	"net/netip"
	"slices"

	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime"
)

// segment is a TCP segment without data.
type segment struct {
	runtime.FlowEnd // its sender
	flags           byte
	seq, ack        uint32
}

// TCP flags, and the lengths of headers without options in bytes.
const (
	flagRST, flagACK                = 0x04, 0x10
	ip4Header, ip6Header, tcpHeader = 20, 40, 20
)

// packet returns the segment as an IP packet. The kernel fills in the checksum of an IPv4 header.
func (s segment) packet() []byte {
	const hops = 64
	be := binary.BigEndian
	tcp := be.AppendUint16(be.AppendUint16(nil, s.From.Port()), s.To.Port())
	tcp = append(be.AppendUint32(be.AppendUint32(tcp, s.seq), s.ack), tcpHeader/4<<4, s.flags, 0xff, 0xff, 0, 0, 0, 0)
	addresses := slices.Concat(s.From.Addr().AsSlice(), s.To.Addr().AsSlice())
	be.PutUint16(tcp[16:], Checksum(slices.Concat(addresses, []byte{0, unix.IPPROTO_TCP, 0, tcpHeader}, tcp)))
	if s.From.Addr().Is4() {
		return slices.Concat([]byte{0x45, 0, 0, ip4Header + tcpHeader, 0, 0, 0, 0, hops, unix.IPPROTO_TCP, 0, 0}, addresses, tcp)
	}
	return slices.Concat([]byte{0x60, 0, 0, 0, 0, tcpHeader, unix.IPPROTO_TCP, hops}, addresses, tcp)
}

// parseSegment reads the headers of an IP packet. It returns false unless the packet is TCP without IP options.
func parseSegment(b []byte) (s segment, ok bool) {
	var addresses, tcp []byte
	switch {
	case len(b) >= ip4Header+tcpHeader && b[0] == 0x45 && b[9] == unix.IPPROTO_TCP:
		addresses, tcp = b[12:ip4Header], b[ip4Header:]
	case len(b) >= ip6Header+tcpHeader && b[0]>>4 == 6 && b[6] == unix.IPPROTO_TCP:
		addresses, tcp = b[8:ip6Header], b[ip6Header:]
	default:
		return s, false
	}
	from, _ := netip.AddrFromSlice(addresses[:len(addresses)/2])
	to, _ := netip.AddrFromSlice(addresses[len(addresses)/2:])
	be := binary.BigEndian
	end := runtime.FlowEnd{Proto: unix.IPPROTO_TCP, From: netip.AddrPortFrom(from, be.Uint16(tcp)), To: netip.AddrPortFrom(to, be.Uint16(tcp[2:]))}
	return segment{end, tcp[13], be.Uint32(tcp[4:]), be.Uint32(tcp[8:])}, true
}

// Checksum returns the Internet checksum (RFC 1071) of an even number of bytes.
func Checksum(b []byte) uint16 {
	var sum uint32
	for i := 0; i+1 < len(b); i += 2 {
		sum += uint32(binary.BigEndian.Uint16(b[i:]))
	}
	for sum > 0xffff {
		sum = sum>>16 + sum&0xffff
	}
	return ^uint16(sum)
}
