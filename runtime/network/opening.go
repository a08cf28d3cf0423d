package network

import (
	"encoding/binary"
	"net"

	"golang.org/x/sys/unix"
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
