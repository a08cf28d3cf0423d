package main

import (
	"bufio"
	"encoding/binary"
	"fmt"
	"net"
	"os"
	"sync/atomic"
	"time"

	"golang.org/x/sys/unix"
)

// pacedStream is a connection over loopback whose data keeps moving while the container is frozen, because the kernel
// sends it slowly from a long queue. Its segments must also keep their size.
func pacedStream() func() {
	const segment, bytesPerSecond = 1200, 500_000
	listener := must(net.Listen("tcp", "127.0.0.1:0"))
	defer listener.Close()
	fd := must(unix.Socket(unix.AF_INET, unix.SOCK_STREAM|unix.SOCK_CLOEXEC, 0))
	ok(unix.SetsockoptInt(fd, unix.SOL_TCP, unix.TCP_MAXSEG, segment))
	ok(unix.SetsockoptInt(fd, unix.SOL_SOCKET, unix.SO_MAX_PACING_RATE, bytesPerSecond))
	ok(unix.SetsockoptInt(fd, unix.SOL_SOCKET, unix.SO_SNDBUF, 1<<20))
	ok(unix.Connect(fd, &unix.SockaddrInet4{Addr: [4]byte{127, 0, 0, 1}, Port: listener.Addr().(*net.TCPAddr).Port}))
	receiver := bufio.NewReader(must(listener.Accept()))

	// CRIU reads the descriptors in order, so it reads the sender long after the receiver.
	sender := must(unix.FcntlInt(uintptr(fd), unix.F_DUPFD_CLOEXEC, 500))
	ok(unix.Close(fd))
	go func() {
		out := bufio.NewWriterSize(os.NewFile(uintptr(sender), "sender"), 64<<10)
		for n := uint64(0); ; n++ {
			ok(binary.Write(out, binary.BigEndian, n))
		}
	}()
	var received atomic.Uint64
	go func() {
		for n := uint64(0); ; n++ {
			var got uint64
			ok(binary.Read(receiver, binary.BigEndian, &got))
			expect("number in the stream", got, n)
			received.Store(n)
		}
	}()

	return func() {
		// The receiver's queue holds less than this, so the sender must have continued.
		goal := received.Load() + bytesPerSecond/8
		for deadline := time.Now().Add(25 * time.Second); received.Load() < goal; time.Sleep(10 * time.Millisecond) {
			if time.Now().After(deadline) {
				panic("the stream has stalled")
			}
		}
		size := must(unix.GetsockoptTCPInfo(sender, unix.SOL_TCP, unix.TCP_INFO)).Snd_mss
		if size < segment-40 { // TCP options take some bytes
			panic(fmt.Sprintf("segments have %d bytes", size))
		}
	}
}
