package process

import (
	"fmt"
	"net/netip"

	"golang.org/x/sys/unix"
)

// portlessPeer returns the address to which an IP socket is connected with port 0, as raw and ping sockets usually are.
// getpeername and CRIU take such a socket for unconnected. It returns the zero value for other sockets.
func (s *socket) portlessPeer() (netip.Addr, error) {
	v, at, err := s.inKernel()
	if err != nil {
		return netip.Addr{}, err
	}
	common := v.Load("sock_common", at)
	connected := common.Get("sock_common.skc_state") == unix.BPF_TCP_ESTABLISHED
	if !connected || common.Get("sock_common.skc_dport") != 0 {
		return netip.Addr{}, v.Err
	}
	member := "sock_common.skc_daddr"
	if s.family == unix.AF_INET6 {
		member = "sock_common.skc_v6_daddr"
	}
	peer, _ := netip.AddrFromSlice(common.Bytes(member))
	return peer, v.Err
}

// connectPortless does nothing for the zero value.
func connectPortless(fd int, peer netip.Addr) error {
	if !peer.IsValid() {
		return nil
	}
	var to unix.Sockaddr = &unix.SockaddrInet6{Addr: peer.As16()}
	if peer.Is4() {
		to = &unix.SockaddrInet4{Addr: peer.As4()}
	}
	if k, err := kindOf(fd); err != nil || k.isTCP() { // an image must not make us wait for a handshake
		return fmt.Errorf("it is no datagram socket, but has the peer %s", peer)
	}
	if err := unix.Connect(fd, to); err != nil {
		return fmt.Errorf("failed to connect to %s: %w", peer, err)
	}
	return nil
}
