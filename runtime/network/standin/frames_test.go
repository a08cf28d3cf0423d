package standin

import (
	"encoding/binary"
	"net"
	"net/netip"
	"slices"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/network/packet"
)

var (
	own, other       = net.HardwareAddr{2, 0x76, 0x7a, 0, 0, 101}, net.HardwareAddr{2, 0, 0, 0, 0, 9}
	broadcast        = net.HardwareAddr{0xff, 0xff, 0xff, 0xff, 0xff, 0xff}
	own4, client4    = netip.MustParseAddr("192.0.2.1"), netip.MustParseAddr("192.0.2.7")
	own6, client6    = netip.MustParseAddr("2001:db8::1"), netip.MustParseAddr("2001:db8::7")
	identity         = Identity{own, []netip.Addr{own4, own6}}
	webAndNameServer = runtime.OpenPorts{Listeners: []runtime.Listener{
		{Proto: unix.IPPROTO_TCP, Address: netip.MustParseAddrPort("[::]:80")},
		{Proto: unix.IPPROTO_UDP, Address: netip.MustParseAddrPort("0.0.0.0:53")},
	}}
)

func frame(mac net.HardwareAddr, to netip.Addr, proto byte, payload []byte) []byte {
	if to.Is4() {
		return slices.Concat(mac, other, []byte{8, 0}, ipv4(client4, to, proto, payload))
	}
	return slices.Concat(mac, other, []byte{0x86, 0xdd, 0x60, 0, 0, 0, 0, byte(len(payload)), proto, 64},
		client6.AsSlice(), to.AsSlice(), payload)
}

func transport(to netip.Addr, proto byte, port uint16, flags byte) []byte {
	header := make([]byte, 20)
	binary.BigEndian.PutUint16(header[2:], port)
	header[12], header[13] = 0x50, flags
	return frame(own, to, proto, header)
}

func arp(target netip.Addr) []byte {
	return slices.Concat(broadcast, other, []byte{8, 6, 0, 1, 8, 0, 6, 4, 0, 1}, other, client4.AsSlice(),
		make([]byte, 6), target.AsSlice())
}

// samples maps what becomes of a frame for webAndNameServer to such frames.
func samples() map[string][][]byte {
	const tcp, udp = unix.IPPROTO_TCP, unix.IPPROTO_UDP
	solicit := func(target netip.Addr) []byte {
		return frame(net.HardwareAddr{0x33, 0x33, 0xff, 0, 0, 1}, netip.MustParseAddr("ff02::1:ff00:1"),
			unix.IPPROTO_ICMPV6, append([]byte{135, 0, 0, 0, 0, 0, 0, 0}, target.AsSlice()...))
	}
	return map[string][][]byte{
		"wakes": {
			transport(own4, tcp, 80, packet.SYN), transport(own6, tcp, 80, packet.SYN), transport(own4, udp, 53, 0),
		},
		"is answered": {
			arp(own4), solicit(own6), transport(own4, tcp, 53, packet.SYN), transport(own6, tcp, 80, packet.ACK),
			frame(own, own4, unix.IPPROTO_ICMP, []byte{8, 0, 0, 0, 0, 1, 0, 1}),
			frame(own, own6, unix.IPPROTO_ICMPV6, []byte{128, 0, 0, 0, 0, 1, 0, 1}),
		},
		"is dropped": {
			arp(client4), solicit(client6), transport(own4, tcp, 80, packet.RST), transport(own4, udp, 80, 0),
			transport(own6, udp, 53, 0), transport(client4, tcp, 80, packet.SYN),
			append(slices.Clone(broadcast), transport(own4, udp, 53, 0)[6:]...),
		},
	}
}

func outcome(v verdict) string {
	switch {
	case v.hold && v.cause != "":
		return "wakes"
	case v.hold:
		return "is held"
	case v.reply != nil:
		return "is answered"
	}
	return "is dropped"
}

func TestJudge(t *testing.T) {
	for want, frames := range samples() {
		for i, f := range frames {
			if got := outcome(identity.judge(f, &webAndNameServer)); got != want {
				t.Errorf("frame %d of those for which %q is right %s", i, want, got)
			}
		}
	}
	onlyWeb := webAndNameServer
	onlyWeb.WakeOn = []runtime.PortRange{{Proto: unix.IPPROTO_TCP, First: 50, Last: 80}}
	for i, want := range []string{"wakes", "wakes", "is dropped"} {
		if got := outcome(identity.judge(samples()["wakes"][i], &onlyWeb)); got != want {
			t.Errorf("if only TCP wakes it, frame %d %s", i, got)
		}
	}
	closed := transport(own4, unix.IPPROTO_TCP, 81, packet.SYN)
	for want, ports := range map[string]*runtime.OpenPorts{
		"is held": nil, "is dropped": {Filters: true}, "wakes": {Filters: true, Redirects: true},
	} {
		if got := outcome(identity.judge(closed, ports)); got != want {
			t.Errorf("with %+v, a connection to a closed port %s", ports, got)
		}
	}
}

// A stand-in must not amplify traffic, or speak for anyone else.
func FuzzJudge(f *testing.F) {
	for _, frames := range samples() {
		for _, sample := range frames {
			f.Add(sample)
		}
	}
	f.Fuzz(func(t *testing.T, frame []byte) {
		reply := identity.judge(frame, &webAndNameServer).reply
		if reply != nil && (len(reply) > len(frame)+8 || !slices.Equal(reply[6:12], own)) {
			t.Errorf("the reply is %x", reply)
		}
	})
}
