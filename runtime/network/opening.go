package network

import (
	"encoding/binary"
	"net"
	"net/netip"
	"slices"

	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/network/packet"
)

// A client repeats a lost SYN only after a second. The packet buffer therefore takes SYNs from before the port is
// closed, and replays those that the firewall admits. A SYN that arrives twice does no harm.

// openingFilter returns a BPF filter for the SYNs to a MAC.
func openingFilter(mac net.HardwareAddr) []unix.SockFilter {
	const (
		load = unix.BPF_LD | unix.BPF_ABS
		is   = unix.BPF_JMP | unix.BPF_JEQ | unix.BPF_K
	)
	return []unix.SockFilter{
		{Code: load | unix.BPF_W, K: 2},
		{Code: is, K: binary.BigEndian.Uint32(mac[2:]), Jf: 15},
		{Code: load | unix.BPF_H, K: 0},
		{Code: is, K: uint32(binary.BigEndian.Uint16(mac)), Jf: 13},
		{Code: load | unix.BPF_H, K: 12},
		{Code: is, K: unix.ETH_P_IP, Jf: 4},
		{Code: load | unix.BPF_B, K: 14 + 9},
		{Code: is, K: unix.IPPROTO_TCP, Jf: 9},
		{Code: load | unix.BPF_B, K: 14 + 20 + 13},
		{Code: unix.BPF_JMP | unix.BPF_JA, K: 4},
		{Code: is, K: unix.ETH_P_IPV6, Jf: 6},
		{Code: load | unix.BPF_B, K: 14 + 6},
		{Code: is, K: unix.IPPROTO_TCP, Jf: 4},
		{Code: load | unix.BPF_B, K: 14 + 40 + 13},
		{Code: unix.BPF_ALU | unix.BPF_AND | unix.BPF_K, K: 0x12}, // SYN and ACK
		{Code: is, K: 0x02, Jf: 1},
		{Code: unix.BPF_RET | unix.BPF_K, K: 1 << 18},
		{Code: unix.BPF_RET | unix.BPF_K, K: 0},
	}
}

func attachFilter(fd int, filter []unix.SockFilter) error {
	program := &unix.SockFprog{Len: uint16(len(filter)), Filter: &filter[0]}
	return unix.SetsockoptSockFprog(fd, unix.SOL_SOCKET, unix.SO_ATTACH_FILTER, program)
}

// admits reports whether the firewall certainly accepts a frame: it denies nothing inbound, or the frame is a TCP
// segment for which it accepts a new connection.
func admits(f *runtime.Firewall, frame packet.Frame) bool {
	if !f.DenyIn && !slices.ContainsFunc(f.Rules, func(r runtime.FirewallRule) bool { return r.Deny && !r.Out }) {
		return true
	}
	ip, _ := frame.IP()
	tcp, ok := ip.TCP()
	return ok && !ip.Extended && admitsPort(f, ip.From, tcp.To.Port())
}

func admitsPort(f *runtime.Firewall, peer netip.Addr, port uint16) bool {
	for _, r := range f.Rules {
		if !r.Out && coversTCPPort(r, port) && coversPeer(r, peer) {
			return !r.Deny
		}
	}
	return !f.DenyIn
}

func coversTCPPort(r runtime.FirewallRule, port uint16) bool {
	if r.Proto != unix.IPPROTO_TCP {
		return r.Proto == 0
	}
	inRange := r.First <= port && port <= r.Last
	return r.Last == 0 || inRange
}

func coversPeer(r runtime.FirewallRule, peer netip.Addr) bool {
	if r.Hosts { // the hosts are not known here, so only a denial counts
		return r.Deny
	}
	return !r.Peer.IsValid() || r.Peer.Contains(peer)
}
