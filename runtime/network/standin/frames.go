package standin

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"net"
	"net/netip"
	"slices"

	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/network/packet"
)

// etherHeader is the length of an Ethernet header.
const etherHeader = 14

// Identity holds the addresses of a NIC.
type Identity struct {
	MAC       net.HardwareAddr
	Addresses []netip.Addr
}

// verdict says what becomes of a frame. The zero value drops it.
type verdict struct {
	reply []byte // is sent back
	hold  bool
	cause string // why the frame wakes the container; empty: it does not
}

// judge decides about a frame from anyone. While ports is nil, the container is falling asleep and may yet stay awake,
// so it must get all of its frames.
func (id Identity) judge(frame []byte, ports *runtime.OpenPorts) verdict {
	if len(frame) < etherHeader || bytes.Equal(frame[6:12], id.MAC) { // its own announcement
		return verdict{}
	}
	p, isIP := parseIP(frame)
	if reply := id.resolve(frame, p); reply != nil {
		return verdict{reply: reply}
	}
	switch {
	case !bytes.Equal(frame[:6], id.MAC):
		return verdict{}
	case ports == nil:
		return verdict{hold: true}
	case !isIP || !slices.Contains(id.Addresses, p.to):
		return verdict{}
	case p.later: // the first fragment decides whether it wakes
		return verdict{hold: p.proto == unix.IPPROTO_UDP}
	}
	if name := p.opens(); name != "" && ports.Listens(p.proto, p.destination()) {
		return verdict{hold: true, cause: fmt.Sprintf("%s/%d from %s", name, p.destination().Port(), p.from)}
	}
	if ports.Filters || p.fragment {
		return verdict{}
	}
	return verdict{reply: p.answer(frame)}
}

// resolve returns the reply to an ARP request (RFC 826) or a neighbour solicitation (RFC 4861) for the NIC, or nil.
func (id Identity) resolve(frame []byte, p ipPacket) []byte {
	const arpLength, solicitation, advertisement = 42, 135, 136
	if len(frame) >= arpLength && bytes.Equal(frame[12:22], []byte{8, 6, 0, 1, 8, 0, 6, 4, 0, 1}) &&
		slices.Contains(id.Addresses, netip.AddrFrom4([4]byte(frame[38:42]))) {
		return slices.Concat(frame[6:12], id.MAC, frame[12:21], []byte{2}, id.MAC, frame[38:42], frame[22:32])
	}
	if p.proto != unix.IPPROTO_ICMPV6 || !p.from.Is6() || p.fragment || len(p.payload) < 24 ||
		p.payload[0] != solicitation {
		return nil
	}
	target := netip.AddrFrom16([16]byte(p.payload[8:24]))
	if !slices.Contains(id.Addresses, target) {
		return nil
	}
	const solicited, override = 0x40, 0x20
	mac := frame[6:12]
	to := p.from
	flags := byte(solicited | override)
	if to.IsUnspecified() { // duplicate address detection
		mac = []byte{0x33, 0x33, 0, 0, 0, 1}
		to = netip.IPv6LinkLocalAllNodes()
		flags = override
	}
	return packet.ICMPv6Frame(id.MAC, mac, target, to,
		slices.Concat([]byte{advertisement, 0, 0, 0, flags, 0, 0, 0}, target.AsSlice(), []byte{2, 1}, id.MAC))
}

// ipPacket is an IPv4 or IPv6 packet.
type ipPacket struct {
	from, to        netip.Addr
	proto           byte
	payload         []byte
	fragment, later bool // it is a fragment, and not the first one
}

// parseIP reports false for a frame that holds no complete IP packet.
func parseIP(frame []byte) (p ipPacket, ok bool) {
	be := binary.BigEndian
	ip := frame[etherHeader:]
	switch kind := be.Uint16(frame[12:]); {
	case kind == unix.ETH_P_IP && len(ip) >= 20:
		header := 4 * int(ip[0]&15)
		total := int(be.Uint16(ip[2:]))
		offset := be.Uint16(ip[6:])
		if header < 20 || total < header || total > len(ip) {
			return p, false
		}
		return ipPacket{
			from: netip.AddrFrom4([4]byte(ip[12:])), to: netip.AddrFrom4([4]byte(ip[16:])), proto: ip[9],
			payload: ip[header:total], fragment: offset&0x3fff != 0, later: offset&0x1fff != 0,
		}, true
	case kind == unix.ETH_P_IPV6 && len(ip) >= 40 && 40+int(be.Uint16(ip[4:])) <= len(ip):
		p = ipPacket{
			from: netip.AddrFrom16([16]byte(ip[8:])), to: netip.AddrFrom16([16]byte(ip[24:])), proto: ip[6],
			payload: ip[40 : 40+int(be.Uint16(ip[4:]))],
		}
		for len(p.payload) >= 8 && !p.later {
			length := 8
			switch p.proto {
			case unix.IPPROTO_FRAGMENT:
				p.fragment, p.later = true, be.Uint16(p.payload[2:])&0xfff8 != 0
			case unix.IPPROTO_HOPOPTS, unix.IPPROTO_DSTOPTS:
				length = min(8+8*int(p.payload[1]), len(p.payload))
			default:
				return p, true
			}
			p.proto = p.payload[0]
			p.payload = p.payload[length:]
		}
		return p, true
	}
	return p, false
}

// opens returns the name of the protocol for a UDP datagram or a SYN, and "" for any other packet.
func (p ipPacket) opens() string {
	switch {
	case p.proto == unix.IPPROTO_UDP && len(p.payload) >= 8:
		return "udp"
	case p.isTCP() && p.payload[13]&(packet.SYN|packet.ACK|packet.RST) == packet.SYN:
		return "tcp"
	}
	return ""
}

func (p ipPacket) isTCP() bool { return p.proto == unix.IPPROTO_TCP && len(p.payload) >= 20 }

// destination needs a TCP or UDP header.
func (p ipPacket) destination() netip.AddrPort {
	return netip.AddrPortFrom(p.to, binary.BigEndian.Uint16(p.payload[2:]))
}

// answer returns what the container's kernel would reply to a ping, or to a TCP segment for a closed port (RFC 9293,
// 3.10.7.1). It returns nil for other packets.
func (p ipPacket) answer(frame []byte) []byte {
	const echo4, echo6, reply6 = 8, 128, 129
	be := binary.BigEndian
	back := slices.Concat(frame[6:12], frame[:6], frame[12:etherHeader])
	switch {
	case !p.from.IsGlobalUnicast() && !p.from.IsLinkLocalUnicast() || len(p.payload) < 8:
		return nil
	case p.isTCP() && p.payload[13]&packet.RST == 0:
		reset := packet.Segment{Flags: packet.RST, Sequence: be.Uint32(p.payload[8:])}
		if p.payload[13]&packet.ACK == 0 {
			reset = packet.Segment{Flags: packet.RST | packet.ACK, Ack: be.Uint32(p.payload[4:]) + 1}
		}
		ip := reset.Packet(p.destination(), netip.AddrPortFrom(p.from, be.Uint16(p.payload)))
		if p.from.Is4() {
			ip = ipv4(p.to, p.from, p.proto, ip[20:])
		}
		return append(back, ip...)
	case p.from.Is4() && p.proto == unix.IPPROTO_ICMP && p.payload[0] == echo4:
		icmp := append(make([]byte, 4), p.payload[4:]...)
		be.PutUint16(icmp[2:], packet.Checksum(icmp))
		return append(back, ipv4(p.to, p.from, p.proto, icmp)...)
	case p.from.Is6() && p.proto == unix.IPPROTO_ICMPV6 && p.payload[0] == echo6:
		return packet.ICMPv6Frame(frame[:6], frame[6:12], p.to, p.from,
			append([]byte{reply6, 0, 0, 0}, p.payload[4:]...))
	}
	return nil
}

// ipv4 returns a packet with a complete header.
func ipv4(from, to netip.Addr, proto byte, payload []byte) []byte {
	const dontFragment, hops = 0x40, 64
	header := slices.Concat([]byte{0x45, 0, 0, 0, 0, 0, dontFragment, 0, hops, proto, 0, 0},
		from.AsSlice(), to.AsSlice())
	binary.BigEndian.PutUint16(header[2:], uint16(len(header)+len(payload)))
	binary.BigEndian.PutUint16(header[10:], packet.Checksum(header))
	return append(header, payload...)
}

// filter returns a BPF program that keeps most frames for other NICs in the kernel. Otherwise each ARP request of a
// network would be read once for every sleeping container. It compares four bytes only; judge does the rest.
func (id Identity) filter() []unix.SockFilter {
	const load, ret = unix.BPF_LD | unix.BPF_W | unix.BPF_ABS, unix.BPF_RET | unix.BPF_K
	accept := func(offset uint32, want []byte) []unix.SockFilter {
		return []unix.SockFilter{
			{Code: load, K: offset},
			{Code: unix.BPF_JMP | unix.BPF_JEQ | unix.BPF_K, K: binary.BigEndian.Uint32(want), Jf: 1},
			{Code: ret, K: 1 << 18},
		}
	}
	program := accept(2, id.MAC[2:])
	for _, a := range id.Addresses {
		if a.Is4() {
			program = append(program, accept(38, a.AsSlice())...) // the target of an ARP request
		} else {
			solicitedNode := append([]byte{0xff}, a.AsSlice()[13:]...)
			program = append(program, accept(2, solicitedNode)...)
		}
	}
	return append(program, unix.SockFilter{Code: ret})
}
