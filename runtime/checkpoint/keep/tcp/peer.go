package tcp

import (
	"encoding/binary"
	"errors"
	"fmt"
	"net/netip"

	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime/network/packet"
)

// synOptions returns the options of the peer's SYN. Timestamps are left out: a listener derives their offset from a
// secret of its host, and the peer would discard segments whose timestamps go back.
func (o options) synOptions() []byte {
	const nop = 1
	b := binary.BigEndian.AppendUint16([]byte{unix.TCPOPT_MAXSEG, 4}, o.MSS)
	if o.SACK {
		b = append(b, nop, nop, unix.TCPOPT_SACK_PERMITTED, 2)
	}
	if o.Scaling {
		b = append(b, nop, unix.TCPOPT_WINDOW, 3, o.PeerScale)
	}
	return b
}

// deliver makes the current network namespace receive segments as if the remote end had sent them.
func (e endpoints) deliver(segments ...packet.Segment) error {
	fd, err := e.socket(unix.SOCK_RAW, unix.IPPROTO_RAW)
	if err != nil {
		return err
	}
	defer unix.Close(fd)
	err = unix.SetsockoptInt(fd, unix.SOL_SOCKET, unix.SO_MARK, passMark)
	for _, s := range segments {
		if err == nil {
			err = unix.Sendto(fd, s.Packet(e.Remote, e.Local), 0, sockaddr(netip.AddrPortFrom(e.Local.Addr(), 0)))
		}
	}
	if err != nil {
		return fmt.Errorf("failed to deliver a segment: %w", err)
	}
	return nil
}

// socket returns a new socket of the connection's family that is bound to its device.
func (e endpoints) socket(kind, protocol int) (int, error) {
	fd, err := unix.Socket(e.family(), kind|unix.SOCK_CLOEXEC|unix.SOCK_NONBLOCK, protocol)
	if err == nil && e.Device != "" {
		if err = unix.BindToDevice(fd, e.Device); err != nil {
			return -1, errors.Join(fmt.Errorf("failed to bind to %s: %w", e.Device, err), unix.Close(fd))
		}
	}
	return fd, err
}

// lostAddress reports whether the local address is not one of the current network namespace, so that deliver cannot
// work.
func (e endpoints) lostAddress() bool {
	fd, err := e.socket(unix.SOCK_DGRAM, 0)
	if err != nil {
		return errors.Is(err, unix.ENODEV)
	}
	defer unix.Close(fd)
	return unix.Bind(fd, sockaddr(netip.AddrPortFrom(e.Local.Addr(), 0))) == unix.EADDRNOTAVAIL
}

func (e endpoints) family() int {
	if e.Local.Addr().Is4() {
		return unix.AF_INET
	}
	return unix.AF_INET6
}

func sockaddr(a netip.AddrPort) unix.Sockaddr {
	if a.Addr().Is4() {
		return &unix.SockaddrInet4{Addr: a.Addr().As4(), Port: int(a.Port())}
	}
	return &unix.SockaddrInet6{Addr: a.Addr().As16(), Port: int(a.Port())}
}
