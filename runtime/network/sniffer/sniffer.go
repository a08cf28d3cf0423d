// Package sniffer reads the frames that pass the bridge port of a container's NIC. It gets what the container sends
// before any filter, and what the container receives after all filters. It thus sees what root in the container can.
//
// The one rule for callers: call Attach periodically, because each start of the container creates a new port.
package sniffer

import (
	"cmp"
	"encoding/binary"
	"errors"
	"fmt"
	"os"
	"syscall"
	"time"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime/network/host/naming"
)

// queueBytes is for the frames that wait for Read. The kernel doubles it.
const queueBytes = 4 << 20

// Sniffer implements worker.Sniffer. It is not safe for concurrent use.
type Sniffer struct {
	port   string
	file   *os.File
	socket syscall.RawConn
	missed int // frames that passed a new port before Attach found it
}

// Open starts to queue the frames of the NIC with an index. Its container need not run.
func Open(id, index int) (*Sniffer, error) {
	// The protocol 0 receives nothing until the socket is bound.
	fd, err := unix.Socket(unix.AF_PACKET, unix.SOCK_RAW|unix.SOCK_CLOEXEC|unix.SOCK_NONBLOCK, 0)
	if err != nil {
		return nil, fmt.Errorf("failed to open a packet socket: %w", err)
	}
	s := &Sniffer{port: naming.Port(id, index), file: os.NewFile(uintptr(fd), "frames")}
	s.socket, err = s.file.SyscallConn()
	err = errors.Join(err,
		unix.SetsockoptInt(fd, unix.SOL_SOCKET, unix.SO_RCVBUFFORCE, queueBytes),
		unix.SetsockoptInt(fd, unix.SOL_SOCKET, unix.SO_TIMESTAMPNS_NEW, 1))
	if err == nil {
		err = s.Attach()
	}
	if err != nil {
		s.Close()
		return nil, fmt.Errorf("failed to set up a packet socket: %w", err)
	}
	s.missed = 0 // earlier frames were not asked for
	return s, nil
}

// Close discards the queued frames.
func (s *Sniffer) Close() error { return s.file.Close() }

// Attach implements worker.Sniffer.
func (s *Sniffer) Attach() error {
	err := s.control(s.attach)
	if errors.Is(err, unix.ENODEV) || errors.As(err, new(netlink.LinkNotFoundError)) {
		return nil
	}
	return err
}

func (s *Sniffer) attach(fd int) error {
	request, err := unix.NewIfreq(s.port)
	if err != nil {
		return err
	}
	if err := unix.IoctlIfreq(fd, unix.SIOCGIFINDEX, request); err != nil {
		return err
	}
	index := int(request.Uint32())
	bound, err := unix.Getsockname(fd)
	if err != nil {
		return err
	}
	if bound.(*unix.SockaddrLinklayer).Ifindex == index {
		return nil
	}
	const allProtocols = unix.ETH_P_ALL << 8 // in network byte order
	if err := unix.Bind(fd, &unix.SockaddrLinklayer{Protocol: allProtocols, Ifindex: index}); err != nil {
		return err
	}
	port, err := netlink.LinkByIndex(index)
	if err != nil {
		return err
	}
	if counts := port.Attrs().Statistics; counts != nil {
		s.missed += int(counts.RxPackets + counts.TxPackets)
	}
	return nil
}

// Read implements worker.Sniffer.
func (s *Sniffer) Read(frame []byte, deadline time.Time) (length int, at time.Time, err error) {
	if err := s.file.SetReadDeadline(deadline); err != nil {
		return 0, at, err
	}
	const timespecBytes = 16
	control := make([]byte, unix.CmsgSpace(timespecBytes))
	failed := s.socket.Read(func(fd uintptr) bool {
		length, _, _, _, err = unix.Recvmsg(int(fd), frame, control, unix.MSG_TRUNC)
		if err == unix.ENETDOWN { // it is reported once, and frames may be queued behind it
			length, _, _, _, err = unix.Recvmsg(int(fd), frame, control, unix.MSG_TRUNC)
		}
		return err != unix.EAGAIN && err != unix.ENETDOWN
	})
	if err := cmp.Or(failed, err); err != nil {
		return 0, at, err
	}
	timespec := control[unix.CmsgLen(0):]
	seconds := binary.NativeEndian.Uint64(timespec)
	nanoseconds := binary.NativeEndian.Uint64(timespec[8:])
	return length, time.Unix(int64(seconds), int64(nanoseconds)), nil
}

// Lost implements worker.Sniffer.
func (s *Sniffer) Lost() (frames int, err error) {
	err = s.control(func(fd int) error {
		counts, err := unix.GetsockoptTpacketStats(fd, unix.SOL_PACKET, unix.PACKET_STATISTICS) // this resets them
		if err != nil {
			return err
		}
		frames = s.missed + int(counts.Drops)
		s.missed = 0
		return nil
	})
	return frames, err
}

func (s *Sniffer) control(do func(fd int) error) (err error) {
	failed := s.socket.Control(func(fd uintptr) { err = do(int(fd)) })
	return cmp.Or(failed, err)
}
