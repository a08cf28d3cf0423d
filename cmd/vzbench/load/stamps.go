package main

import (
	"encoding/binary"
	"errors"
	"io"
	"net"
	"net/netip"
	"os"
	"strconv"
	"time"

	"golang.org/x/sys/unix"
)

// receive uses the kernel's timestamps, because on a busy machine this process may run long after a datagram arrived.
func receive(port, address string) error {
	n, err := strconv.Atoi(port)
	if err != nil {
		return err
	}
	sender, err := netip.ParseAddr(address)
	if err != nil {
		return err
	}
	fd, err := unix.Socket(unix.AF_INET, unix.SOCK_DGRAM|unix.SOCK_CLOEXEC, 0)
	if err != nil {
		return err
	}
	if err := unix.SetsockoptInt(fd, unix.SOL_SOCKET, unix.SO_TIMESTAMPNS, 1); err != nil {
		return err
	}
	if err := unix.Bind(fd, &unix.SockaddrInet4{Port: n}); err != nil {
		return err
	}
	data := make([]byte, 64)
	control := make([]byte, 128)
	for {
		size, oob, _, from, err := unix.Recvmsg(fd, data, control, 0)
		if errors.Is(err, unix.EINTR) {
			continue
		}
		if err != nil {
			return err
		}
		if size != 8 || netip.AddrFrom4(from.(*unix.SockaddrInet4).Addr) != sender {
			continue
		}
		var record [16]byte
		copy(record[:], data[:8])
		binary.LittleEndian.PutUint64(record[8:], uint64(arrival(control[:oob])))
		if _, err := os.Stdout.Write(record[:]); err != nil {
			return err
		}
	}
}

// arrival returns the kernel's timestamp, or the current time if there is none.
func arrival(control []byte) int64 {
	messages, err := unix.ParseSocketControlMessage(control)
	if err == nil {
		for _, m := range messages {
			if m.Header.Level == unix.SOL_SOCKET && m.Header.Type == unix.SO_TIMESTAMPNS && len(m.Data) >= 16 {
				return int64(binary.NativeEndian.Uint64(m.Data))*1e9 + int64(binary.NativeEndian.Uint64(m.Data[8:]))
			}
		}
	}
	return time.Now().UnixNano()
}

// stamp sends numbered datagrams forever, ignoring errors.
func stamp(conn net.Conn) {
	var b [8]byte
	for n := uint64(1); ; n++ {
		binary.LittleEndian.PutUint64(b[:], n)
		_, _ = conn.Write(b[:])
		time.Sleep(period)
	}
}

// tick prints records until that fails.
func tick(out io.Writer) (err error) {
	for n := uint64(1); err == nil; n++ {
		time.Sleep(5 * time.Millisecond)
		err = printRecord(out, n)
	}
	return err
}
