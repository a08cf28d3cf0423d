package packet

import (
	"bytes"
	"encoding/binary"
	"net"
	"net/netip"
	"syscall"
)

// Types of an Ethernet frame.
const (
	typeIPv4 = 0x0800
	typeARP  = 0x0806
	typeIPv6 = 0x86dd
)

// Lengths of headers without options, in bytes.
const (
	etherHeader = 14
	ip4Header   = 20
	ip6Header   = 40
	tcpHeader   = 20
	udpHeader   = 8
	icmpHeader  = 8
)

// Frame is an Ethernet frame.
type Frame struct {
	From, To net.HardwareAddr
	Type     uint16
	Payload  []byte
}

// ParseFrame returns false, and a frame that holds no packet, if b is shorter than an Ethernet header.
func ParseFrame(b []byte) (Frame, bool) {
	if len(b) < etherHeader {
		return Frame{}, false
	}
	return Frame{To: b[:6], From: b[6:12], Type: binary.BigEndian.Uint16(b[12:]), Payload: b[etherHeader:]}, true
}

// Operations of ARP.
const (
	ARPRequest = 1
	ARPReply   = 2
)

// arpFormat begins an ARP message. It holds the types and the lengths of Ethernet and IPv4 addresses.
const arpFormat = "\x00\x01\x08\x00\x06\x04"

// ARP is an ARP message for IPv4 over Ethernet (RFC 826).
type ARP struct {
	Operation            uint16
	SenderMAC, TargetMAC net.HardwareAddr
	Sender, Target       netip.Addr
}

// ARP returns false unless the frame holds a complete ARP message.
func (f Frame) ARP() (ARP, bool) {
	const length = 28
	b := f.Payload
	if f.Type != typeARP || len(b) < length || !bytes.HasPrefix(b, []byte(arpFormat)) {
		return ARP{}, false
	}
	return ARP{
		Operation: binary.BigEndian.Uint16(b[6:]),
		SenderMAC: b[8:14], Sender: netip.AddrFrom4([4]byte(b[14:])),
		TargetMAC: b[18:24], Target: netip.AddrFrom4([4]byte(b[24:])),
	}, true
}

// IP is an IPv4 or IPv6 packet. The zero value holds no message of any protocol.
type IP struct {
	From, To      netip.Addr
	Protocol      byte   // of the payload
	Payload       []byte // without the padding of the frame
	Extended      bool   // IPv4 options or IPv6 extension headers were skipped
	Fragment      bool
	LaterFragment bool // it is not the first fragment, so the payload begins with no header
}

// IP returns false unless the frame holds a complete IP packet.
func (f Frame) IP() (IP, bool) {
	switch f.Type {
	case typeIPv4:
		return parseIPv4(f.Payload)
	case typeIPv6:
		return parseIPv6(f.Payload)
	}
	return IP{}, false
}

// ParseIP returns false unless b begins with a complete IP packet.
func ParseIP(b []byte) (IP, bool) {
	if p, ok := parseIPv4(b); ok {
		return p, true
	}
	return parseIPv6(b)
}

func parseIPv4(b []byte) (IP, bool) {
	if len(b) < ip4Header || b[0]>>4 != 4 {
		return IP{}, false
	}
	header := 4 * int(b[0]&15)
	total := int(binary.BigEndian.Uint16(b[2:]))
	if header < ip4Header || total < header || total > len(b) {
		return IP{}, false
	}

	const moreFragments, offset = 0x2000, 0x1fff
	fragment := binary.BigEndian.Uint16(b[6:])
	return IP{
		From:          netip.AddrFrom4([4]byte(b[12:])),
		To:            netip.AddrFrom4([4]byte(b[16:])),
		Protocol:      b[9],
		Payload:       b[header:total],
		Extended:      header > ip4Header,
		Fragment:      fragment&(moreFragments|offset) != 0,
		LaterFragment: fragment&offset != 0,
	}, true
}

func parseIPv6(b []byte) (IP, bool) {
	if len(b) < ip6Header || b[0]>>4 != 6 {
		return IP{}, false
	}
	total := ip6Header + int(binary.BigEndian.Uint16(b[4:]))
	if total > len(b) {
		return IP{}, false
	}
	p := IP{
		From:     netip.AddrFrom16([16]byte(b[8:])),
		To:       netip.AddrFrom16([16]byte(b[24:])),
		Protocol: b[6],
		Payload:  b[ip6Header:total],
	}

	const unit = 8 // of the length of an extension header
	for len(p.Payload) >= unit && !p.LaterFragment {
		length := unit
		switch p.Protocol {
		case syscall.IPPROTO_FRAGMENT:
			const offset = 0xfff8
			p.Fragment = true
			p.LaterFragment = binary.BigEndian.Uint16(p.Payload[2:])&offset != 0
		case syscall.IPPROTO_HOPOPTS, syscall.IPPROTO_DSTOPTS:
			length = min(unit+unit*int(p.Payload[1]), len(p.Payload))
		default:
			return p, true
		}
		p.Extended = true
		p.Protocol = p.Payload[0]
		p.Payload = p.Payload[length:]
	}
	return p, true
}

// hasHeader reports whether the payload begins with length bytes of a protocol's header.
func (p IP) hasHeader(protocol byte, length int) bool {
	return p.Protocol == protocol && !p.LaterFragment && len(p.Payload) >= length
}

// Ends are the sender and the receiver of a TCP segment or a UDP datagram.
type Ends struct{ From, To netip.AddrPort }

func (p IP) ends() Ends {
	return Ends{
		From: netip.AddrPortFrom(p.From, binary.BigEndian.Uint16(p.Payload)),
		To:   netip.AddrPortFrom(p.To, binary.BigEndian.Uint16(p.Payload[2:])),
	}
}

// UDP returns false unless the packet has a complete UDP header.
func (p IP) UDP() (Ends, bool) {
	if !p.hasHeader(syscall.IPPROTO_UDP, udpHeader) {
		return Ends{}, false
	}
	return p.ends(), true
}

// TCP is a TCP segment with its ends.
type TCP struct {
	Ends
	Segment
}

// TCP returns false unless the packet has a complete TCP header.
func (p IP) TCP() (TCP, bool) {
	if !p.hasHeader(syscall.IPPROTO_TCP, tcpHeader) {
		return TCP{}, false
	}
	b := p.Payload
	header := 4 * int(b[12]>>4)
	if header < tcpHeader || header > len(b) {
		return TCP{}, false
	}
	return TCP{p.ends(), Segment{
		Sequence: binary.BigEndian.Uint32(b[4:]),
		Ack:      binary.BigEndian.Uint32(b[8:]),
		Flags:    b[13],
		Window:   binary.BigEndian.Uint16(b[14:]),
		Options:  b[tcpHeader:header],
		Data:     b[header:],
	}}, true
}

// Echo returns what the reply to a ping repeats: the identifier, the sequence number and the data. It returns false
// unless the packet is an echo request of ICMP or ICMPv6.
func (p IP) Echo() ([]byte, bool) {
	const echo4, echo6 = 8, 128
	ping4 := p.From.Is4() && p.hasHeader(syscall.IPPROTO_ICMP, icmpHeader) && p.Payload[0] == echo4
	if !ping4 && !p.isICMPv6(echo6, icmpHeader) {
		return nil, false
	}
	return p.Payload[4:], true
}

// Solicitation returns the target of a neighbour solicitation (RFC 4861), and false for other packets.
func (p IP) Solicitation() (netip.Addr, bool) {
	const solicitation = 135
	if p.Fragment || !p.isICMPv6(solicitation, icmpHeader+net.IPv6len) {
		return netip.Addr{}, false
	}
	return netip.AddrFrom16([16]byte(p.Payload[icmpHeader:])), true
}

func (p IP) isICMPv6(kind byte, length int) bool {
	return p.From.Is6() && p.hasHeader(syscall.IPPROTO_ICMPV6, length) && p.Payload[0] == kind
}
