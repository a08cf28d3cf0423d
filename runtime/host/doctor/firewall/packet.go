package firewall

import (
	"encoding/binary"
	"fmt"
	"slices"

	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime/network/packet"
)

// A probe carries the random token of its run and its own number in the first 20 bytes after the IP header, because
// traces show those and NAT keeps them. In TCP, they are the acknowledgement number and the window.
const (
	transportSize  = 20
	sequenceOffset = 4
	tokenOffset    = 8
	flagsOffset    = 13
	numberOffset   = 14
)

// encode returns the probe as an IP packet.
func (p *probe) encode(token uint32, number uint16) []byte {
	be := binary.BigEndian
	body := make([]byte, transportSize)
	be.PutUint16(body, p.packet.From.Port())
	be.PutUint16(body[2:], p.packet.To.Port())
	be.PutUint32(body[tokenOffset:], token)
	be.PutUint16(body[numberOffset:], number)

	proto := p.packet.Proto
	var checksum []byte
	switch proto {
	case tcp:
		be.PutUint32(body[sequenceOffset:], token-1) // a reset then acknowledges the token
		body[12] = transportSize / 4 << 4
		body[flagsOffset] = packet.SYN
		if p.isReply() {
			body[flagsOffset] |= packet.ACK
		}
		checksum = body[16:]
	case udp:
		be.PutUint16(body[4:], transportSize)
		checksum = body[6:]
	case ping:
		const echo4, echo6 = 8, 128
		copy(body, []byte{echo4, 0, 0, 0, body[0], body[1]})
		if p.needs.v6 {
			proto = unix.IPPROTO_ICMPV6
			body[0] = echo6
		}
		checksum = body[2:]
	}

	addresses := slices.Concat(p.packet.From.Addr().AsSlice(), p.packet.To.Addr().AsSlice())
	covered := body
	if proto != unix.IPPROTO_ICMP {
		covered = slices.Concat(addresses, []byte{0, proto, 0, transportSize}, body)
	}
	be.PutUint16(checksum, packet.Checksum(covered))

	const hops = 64
	if p.needs.v6 {
		return slices.Concat([]byte{0x60, 0, 0, 0, 0, transportSize, proto, hops}, addresses, body)
	}
	header := append([]byte{0x45, 0, 0, 20 + transportSize, 0, 0, 0, 0, hops, proto, 0, 0}, addresses...)
	be.PutUint16(header[10:], packet.Checksum(header))
	return append(header, body...)
}

func (p *probe) isReply() bool { return p.request.Proto != 0 }

func (p *probe) String() string {
	if p.isReply() {
		return fmt.Sprintf("a %s reply from %s", protocolName(p.packet.Proto), p.packet.From)
	}
	if p.packet.Proto == ping {
		return fmt.Sprintf("a ping from %s to %s", p.packet.From.Addr(), p.packet.To.Addr())
	}
	return fmt.Sprintf("%s from %s to %s", protocolName(p.packet.Proto), p.packet.From.Addr(), p.packet.To)
}
