// Command stamp measures downtime. In a container it sends a numbered datagram every 2 ms, and on another machine it
// records when the kernel received each one. It is a separate, small program because it is checkpointed with the
// container.
//
//	stamp send ADDR:PORT       send until killed
//	stamp receive PORT ADDR    print one record per datagram from ADDR: its number and Unix nanoseconds, little-endian
package main

import (
	"encoding/binary"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"os"
	"strconv"
	"time"

	"golang.org/x/sys/unix"
)

const period = 2 * time.Millisecond

func main() {
	err := errors.New("usage: stamp send ADDR:PORT, or stamp receive PORT ADDR")
	switch {
	case len(os.Args) == 3 && os.Args[1] == "send":
		err = send(os.Args[2])
	case len(os.Args) == 4 && os.Args[1] == "receive":
		err = receive(os.Args[2], os.Args[3])
	}
	fmt.Fprintln(os.Stderr, err)
	os.Exit(1)
}

// send sends numbered datagrams forever, ignoring errors.
func send(address string) error {
	conn, err := net.Dial("udp4", address)
	if err != nil {
		return err
	}
	var stamp [8]byte
	for n := uint64(1); ; n++ {
		binary.LittleEndian.PutUint64(stamp[:], n)
		_, _ = conn.Write(stamp[:])
		time.Sleep(period)
	}
}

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
