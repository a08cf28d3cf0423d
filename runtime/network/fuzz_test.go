package network

import (
	"net"
	"net/netip"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/network/filter"
	"github.com/vzcluster/vzcluster/runtime/network/packet"
)

// FuzzFrames buffers and replays a frame from the LAN. Frames that a firewall must check are not replayed.
func FuzzFrames(f *testing.F) {
	mac := net.HardwareAddr{2, 0x76, 0x7a, 0, 0, 101}
	own := []netip.Prefix{netip.MustParsePrefix("10.77.1.1/16"), netip.MustParsePrefix("fd77::1/64")}
	f.Add(neighbourQuery(net.HardwareAddr{2, 0, 0, 0, 0, 9}, mac, netip.MustParseAddr("10.77.0.9"), own[0].Addr()))
	f.Add(neighbourQuery(net.HardwareAddr{2, 0, 0, 0, 0, 9}, mac, netip.MustParseAddr("fd77::9"), own[1].Addr()))
	for _, kind := range []uint16{unix.ETH_P_IP, unix.ETH_P_IPV6, unix.ETH_P_ARP} {
		for _, size := range []int{14, 34, 48, 54, 68} {
			frame := append(append([]byte{}, mac...), make([]byte, size-6)...)
			frame[12], frame[13] = byte(kind>>8), byte(kind)
			f.Add(frame)
		}
	}
	for _, flags := range []byte{packet.SYN, packet.ACK} {
		ip := packet.Segment{Flags: flags}.Packet(netip.MustParseAddrPort("10.77.0.9:7"),
			netip.AddrPortFrom(own[0].Addr(), 80))
		f.Add(packet.Frame{From: mac, To: mac, Type: unix.ETH_P_IP, Payload: ip}.Bytes())
	}
	rules := filter.New()
	f.Fuzz(func(t *testing.T, frame []byte) {
		nic := runtime.NIC{MAC: mac.String(), Addresses: own, Firewall: &runtime.Firewall{DenyIn: true}}
		mine := framesFor(nic, [][]byte{append(make([]byte, vnetHeader), frame...)})
		_ = introductions(mac, own, mine)
		parsed, _ := packet.ParseFrame(frame)
		if parsed.Type == unix.ETH_P_IP && rules.Firewall(101, nic).Admission().Passes(parsed) {
			t.Errorf("past the firewall gets %x", frame)
		}
	})
}
