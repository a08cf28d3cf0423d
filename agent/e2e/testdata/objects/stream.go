package main

import (
	"bufio"
	"encoding/binary"
	"fmt"
	"net"
	"os"
	"os/exec"
	"sync/atomic"
	"time"

	"golang.org/x/sys/unix"
)

// pacedStream is a connection over loopback whose data keeps moving while the container is frozen, because the kernel
// sends it slowly from a long queue. Its segments must also keep their size.
func pacedStream() func() {
	const segment, bytesPerSecond = 1200, 80_000
	// Otherwise the kernel sends to a near peer in rare bursts of 64 KiB.
	ok(os.WriteFile("/proc/sys/net/ipv4/tcp_tso_rtt_log", []byte("0"), 0))
	listener := must(net.Listen("tcp", "127.0.0.1:0"))
	defer listener.Close()
	fd := must(unix.Socket(unix.AF_INET, unix.SOCK_STREAM|unix.SOCK_CLOEXEC, 0))
	ok(unix.SetsockoptInt(fd, unix.SOL_TCP, unix.TCP_MAXSEG, segment))
	ok(unix.SetsockoptInt(fd, unix.SOL_SOCKET, unix.SO_MAX_PACING_RATE, bytesPerSecond))
	ok(unix.SetsockoptInt(fd, unix.SOL_SOCKET, unix.SO_SNDBUF, 1<<20))
	ok(unix.Connect(fd, &unix.SockaddrInet4{Addr: [4]byte{127, 0, 0, 1}, Port: listener.Addr().(*net.TCPAddr).Port}))
	receiver := must(listener.Accept()).(*net.TCPConn)

	// CRIU reads a child after its parent, so it reads the sender long after the receiver.
	socket := os.NewFile(uintptr(fd), "sender")
	defer socket.Close()
	sender := exec.Command("/proc/self/exe", "numbers")
	sender.Stdout = socket
	ok(sender.Start())
	var received atomic.Uint64
	go func() {
		in := bufio.NewReader(receiver)
		for n := uint64(0); ; n++ {
			var got uint64
			ok(binary.Read(in, binary.BigEndian, &got))
			expect("number in the stream", got, n)
			received.Store(n)
		}
	}()

	return func() {
		// That is more than the receiver can have queued while it was frozen.
		goal := received.Load() + bytesPerSecond/8
		for deadline := time.Now().Add(25 * time.Second); received.Load() < goal; time.Sleep(10 * time.Millisecond) {
			if time.Now().After(deadline) {
				panic("the stream has stalled")
			}
		}
		var size uint32
		ok(must(receiver.SyscallConn()).Control(func(fd uintptr) {
			size = must(unix.GetsockoptTCPInfo(int(fd), unix.SOL_TCP, unix.TCP_INFO)).Snd_mss
		}))
		if size < segment-40 { // TCP options take some bytes
			panic(fmt.Sprintf("segments have %d bytes", size))
		}
	}
}

// writeNumbers writes consecutive numbers of eight bytes to standard output, until that fails.
func writeNumbers() (err error) {
	out := bufio.NewWriterSize(os.Stdout, 64<<10)
	for n := uint64(0); err == nil; n++ {
		err = binary.Write(out, binary.BigEndian, n)
	}
	return err
}
