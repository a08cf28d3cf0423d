package inflight

import (
	"encoding/binary"
	"errors"
	"fmt"
	"net/netip"
	"slices"

	"golang.org/x/sys/unix"
)

// Flags of a TCP segment.
const (
	flagFIN = 0x01
	flagSYN = 0x02
	flagRST = 0x04
	flagACK = 0x10
)

// segment is a TCP segment from the remote end of a connection.
type segment struct {
	flags         byte
	sequence, ack uint32
	window        uint16
	options, data []byte
}

// packet returns the segment with its IP header.
func (s segment) packet(e endpoints) []byte {
	be := binary.BigEndian
	tcp := be.AppendUint16(be.AppendUint16(nil, e.Remote.Port()), e.Local.Port())
	tcp = be.AppendUint32(be.AppendUint32(tcp, s.sequence), s.ack)
	tcp = be.AppendUint16(append(tcp, byte(5+len(s.options)/4)<<4, s.flags), s.window)
	tcp = slices.Concat(tcp, make([]byte, 4), s.options, s.data)
	addresses := slices.Concat(e.Remote.Addr().AsSlice(), e.Local.Addr().AsSlice())
	size := be.AppendUint16(nil, uint16(len(tcp)))
	be.PutUint16(tcp[16:], checksum(slices.Concat(addresses, []byte{0, unix.IPPROTO_TCP}, size, tcp)))
	const hops = 255          // passes IP_MINTTL
	if e.Local.Addr().Is4() { // the kernel fills in the length and the checksum
		return slices.Concat([]byte{0x45, 0, 0, 0, 0, 0, 0, 0, hops, unix.IPPROTO_TCP, 0, 0}, addresses, tcp)
	}
	return slices.Concat([]byte{0x60, 0, 0, 0}, size, []byte{unix.IPPROTO_TCP, hops}, addresses, tcp)
}

func checksum(b []byte) uint16 {
	var sum uint64
	for i, value := range b {
		sum += uint64(value) << (8 * (1 - i%2))
	}
	for sum > 0xffff {
		sum = sum>>16 + sum&0xffff
	}
	return ^uint16(sum)
}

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
func (e endpoints) deliver(segments ...segment) error {
	fd, err := e.socket(unix.SOCK_RAW, unix.IPPROTO_RAW)
	if err != nil {
		return err
	}
	defer unix.Close(fd)
	err = unix.SetsockoptInt(fd, unix.SOL_SOCKET, unix.SO_MARK, passMark)
	for _, s := range segments {
		if err == nil {
			err = unix.Sendto(fd, s.packet(e), 0, sockaddr(netip.AddrPortFrom(e.Local.Addr(), 0)))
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

// lostAddress reports whether the local address is not one of the current network namespace, so that deliver cannot work.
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
