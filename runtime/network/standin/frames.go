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
func (id Identity) judge(b []byte, ports *runtime.OpenPorts) verdict {
	frame, ok := packet.ParseFrame(b)
	if !ok || bytes.Equal(frame.From, id.MAC) { // its own announcement
		return verdict{}
	}
	if reply := id.resolveIPv4(frame); reply != nil {
		return verdict{reply: reply}
	}
	p, isIP := frame.IP()
	if reply := id.resolveIPv6(frame, p); reply != nil {
		return verdict{reply: reply}
	}

	switch {
	case !bytes.Equal(frame.To, id.MAC):
		return verdict{}
	case ports == nil:
		return verdict{hold: true}
	case !isIP || !slices.Contains(id.Addresses, p.To):
		return verdict{}
	case p.LaterFragment: // the first fragment decides whether it wakes
		return verdict{hold: p.Protocol == unix.IPPROTO_UDP}
	}

	if name, to := opens(p); name != "" && ports.Listens(p.Protocol, to) {
		if !ports.Wakes(p.Protocol, to.Port()) {
			return verdict{} // no reset: the port is open, and the sender gets through if something else wakes it
		}
		return verdict{hold: true, cause: fmt.Sprintf("%s/%d from %s", name, to.Port(), p.From)}
	}
	if ports.Filters || p.Fragment {
		return verdict{}
	}
	return verdict{reply: answer(frame, p)}
}

// resolveIPv4 returns the reply to an ARP request (RFC 826) for the NIC, or nil.
func (id Identity) resolveIPv4(frame packet.Frame) []byte {
	request, ok := frame.ARP()
	if !ok || request.Operation != packet.ARPRequest || !slices.Contains(id.Addresses, request.Target) {
		return nil
	}
	reply := packet.ARP{
		Operation: packet.ARPReply,
		SenderMAC: id.MAC, Sender: request.Target,
		TargetMAC: request.SenderMAC, Target: request.Sender,
	}
	return reply.Frame(id.MAC, frame.From)
}

// resolveIPv6 returns the reply to a neighbour solicitation (RFC 4861) for the NIC, or nil.
func (id Identity) resolveIPv6(frame packet.Frame, p packet.IP) []byte {
	target, ok := p.Solicitation()
	if !ok || !slices.Contains(id.Addresses, target) {
		return nil
	}

	const advertisement, solicited, override = 136, 0x40, 0x20
	mac := frame.From
	to := p.From
	flags := byte(solicited | override)
	if to.IsUnspecified() { // duplicate address detection
		mac = []byte{0x33, 0x33, 0, 0, 0, 1}
		to = netip.IPv6LinkLocalAllNodes()
		flags = override
	}
	return packet.ICMPv6Frame(id.MAC, mac, target, to,
		slices.Concat([]byte{advertisement, 0, 0, 0, flags, 0, 0, 0}, target.AsSlice(), []byte{2, 1}, id.MAC))
}

// opens returns the name of the protocol and the destination of a UDP datagram or a SYN, and "" for any other packet.
func opens(p packet.IP) (string, netip.AddrPort) {
	if udp, ok := p.UDP(); ok {
		return "udp", udp.To
	}
	if tcp, ok := p.TCP(); ok && tcp.Flags&(packet.SYN|packet.ACK|packet.RST) == packet.SYN {
		return "tcp", tcp.To
	}
	return "", netip.AddrPort{}
}

// answer returns what the container's kernel would reply to a ping, or to a TCP segment for a closed port (RFC 9293,
// 3.10.7.1). It returns nil for other packets.
func answer(frame packet.Frame, p packet.IP) []byte {
	if !p.From.IsGlobalUnicast() && !p.From.IsLinkLocalUnicast() {
		return nil
	}
	back := packet.Frame{From: frame.To, To: frame.From, Type: frame.Type}

	if tcp, ok := p.TCP(); ok && tcp.Flags&packet.RST == 0 {
		reset := packet.Segment{Flags: packet.RST, Sequence: tcp.Ack}
		if tcp.Flags&packet.ACK == 0 {
			reset = packet.Segment{Flags: packet.RST | packet.ACK, Ack: tcp.Sequence + 1}
		}
		back.Payload = reset.Packet(tcp.To, tcp.From)
		if p.From.Is4() { // no kernel completes the header of a frame that is written to a tap
			ip, _ := back.IP()
			back.Payload = ipv4(ip.From, ip.To, ip.Protocol, ip.Payload)
		}
		return back.Bytes()
	}

	echo, ok := p.Echo()
	if !ok {
		return nil
	}
	const reply4, reply6 = 0, 129
	if p.From.Is6() {
		return packet.ICMPv6Frame(back.From, back.To, p.To, p.From, append([]byte{reply6, 0, 0, 0}, echo...))
	}
	icmp := append([]byte{reply4, 0, 0, 0}, echo...)
	binary.BigEndian.PutUint16(icmp[2:], packet.Checksum(icmp))
	back.Payload = ipv4(p.To, p.From, p.Protocol, icmp)
	return back.Bytes()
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
