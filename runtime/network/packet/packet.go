// Package packet parses Ethernet frames and the ARP, IP, ICMP, TCP and UDP in them. It also builds the packets that the
// agent sends in the name of a container or of its peer. The parsers accept any bytes. They verify no checksum, because
// the kernel may have left it to an offload.
//
// The one rule for callers: copy what you keep of a parsed value, because it refers to the bytes that you passed.
package packet

import (
	"encoding/binary"
	"net"
	"net/netip"
	"slices"
	"syscall"
)

// Flags of a TCP segment.
const (
	FIN = 0x01
	SYN = 0x02
	RST = 0x04
	ACK = 0x10
)

// Segment is a TCP segment without its ports. The length of Options must be a multiple of four.
type Segment struct {
	Flags         byte
	Sequence, Ack uint32
	Window        uint16
	Options, Data []byte
}

// Packet returns the segment with an IP header. The two addresses must be of the same family. Send it through
// a raw IP socket, because the kernel fills in the checksum of an IPv4 header.
func (s Segment) Packet(from, to netip.AddrPort) []byte {
	be := binary.BigEndian
	tcp := be.AppendUint16(be.AppendUint16(nil, from.Port()), to.Port())
	tcp = be.AppendUint32(be.AppendUint32(tcp, s.Sequence), s.Ack)
	tcp = be.AppendUint16(append(tcp, byte(5+len(s.Options)/4)<<4, s.Flags), s.Window)
	tcp = slices.Concat(tcp, make([]byte, 4), s.Options, s.Data)
	addresses := slices.Concat(from.Addr().AsSlice(), to.Addr().AsSlice())
	size := be.AppendUint16(nil, uint16(len(tcp)))
	be.PutUint16(tcp[16:], Checksum(slices.Concat(addresses, []byte{0, syscall.IPPROTO_TCP}, size, tcp)))
	const hops = 255 // passes IP_MINTTL
	if from.Addr().Is4() {
		header := []byte{0x45, 0, 0, 0, 0, 0, 0, 0, hops, syscall.IPPROTO_TCP, 0, 0}
		be.PutUint16(header[2:], uint16(ip4Header+len(tcp)))
		return slices.Concat(header, addresses, tcp)
	}
	return slices.Concat([]byte{0x60, 0, 0, 0}, size, []byte{syscall.IPPROTO_TCP, hops}, addresses, tcp)
}

// Checksum returns the Internet checksum (RFC 1071).
func Checksum(b []byte) uint16 {
	var sum uint64
	for i, value := range b {
		sum += uint64(value) << (8 * (1 - i%2))
	}
	for sum > 0xffff {
		sum = sum>>16 + sum&0xffff
	}
	return ^uint16(sum)
}

// ICMPv6Frame fills in the checksum of an ICMPv6 message and wraps it in an Ethernet frame.
func ICMPv6Frame(from, to net.HardwareAddr, source, destination netip.Addr, icmp []byte) []byte {
	addresses := slices.Concat(source.AsSlice(), destination.AsSlice())
	size := binary.BigEndian.AppendUint16(nil, uint16(len(icmp)))
	sum := Checksum(slices.Concat(addresses, size, []byte{0, syscall.IPPROTO_ICMPV6}, icmp))
	binary.BigEndian.PutUint16(icmp[2:], sum)
	const hops = 255 // neighbour discovery requires it
	return slices.Concat(to, from, []byte{0x86, 0xdd, 0x60, 0, 0, 0}, size, []byte{syscall.IPPROTO_ICMPV6, hops},
		addresses, icmp)
}

// Bytes encodes the frame.
func (f Frame) Bytes() []byte {
	return slices.Concat(f.To, f.From, binary.BigEndian.AppendUint16(nil, f.Type), f.Payload)
}

// Frame wraps the message in an Ethernet frame.
func (a ARP) Frame(from, to net.HardwareAddr) []byte {
	message := slices.Concat(binary.BigEndian.AppendUint16([]byte(arpFormat), a.Operation),
		a.SenderMAC, a.Sender.AsSlice(), a.TargetMAC, a.Target.AsSlice())
	return Frame{From: from, To: to, Type: typeARP, Payload: message}.Bytes()
}
