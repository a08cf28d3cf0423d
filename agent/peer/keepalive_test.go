package peer

import (
	"errors"
	"io"
	"net"
	"os"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime/testenv"
)

// pair returns the two ends of a TCP connection.
func pair(t *testing.T) (a, b *net.TCPConn) {
	t.Helper()
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	must(t, err)
	defer ln.Close()
	x, err := net.Dial("tcp", ln.Addr().String())
	must(t, err)
	t.Cleanup(func() { x.Close() })
	y, err := ln.Accept()
	must(t, err)
	t.Cleanup(func() { y.Close() })
	return x.(*net.TCPConn), y.(*net.TCPConn)
}

// cutOff makes the kernel drop a socket's incoming packets, as if the cable were cut.
func cutOff(t *testing.T, c *net.TCPConn) {
	t.Helper()
	raw, err := c.SyscallConn()
	must(t, err)
	drop := unix.SockFilter{Code: unix.BPF_RET | unix.BPF_K}
	must(t, raw.Control(func(fd uintptr) {
		err = unix.SetsockoptSockFprog(int(fd), unix.SOL_SOCKET, unix.SO_ATTACH_FILTER,
			&unix.SockFprog{Len: 1, Filter: &drop})
	}))
	must(t, err)
}

const testPeerTimeout = 1200 * time.Millisecond

// A request in flight fails soon after its peer is lost, although TCP sends no keep-alives while data is
// unacknowledged.
func TestLostPeerIsNoticed(t *testing.T) {
	testenv.NeedRoot(t)
	a, b := pair(t)
	must(t, watchConn(a, testPeerTimeout))
	cutOff(t, b)
	_, err := a.Write([]byte("a request"))
	must(t, err)
	ended := make(chan error, 1)
	go func() {
		_, err := a.Read(make([]byte, 1))
		ended <- err
	}()
	select {
	case err := <-ended:
		if !errors.Is(err, os.ErrDeadlineExceeded) {
			t.Errorf("it ended with %v", err)
		}
	case <-time.After(20 * time.Second):
		t.Fatal("the answer of a lost peer is still waited for")
	}
}

// A peer that is lost while its window is closed gets neither retransmissions nor keep-alives.
func TestLostPeerWithFullBuffersIsNoticed(t *testing.T) {
	t.Parallel()
	testenv.NeedRoot(t)
	a, b := pair(t)
	must(t, a.SetWriteDeadline(time.Now().Add(300*time.Millisecond)))
	_, _ = a.Write(make([]byte, 32<<20)) // until the buffers are full
	cutOff(t, b)
	must(t, watchConn(a, testPeerTimeout))
	stop := time.AfterFunc(30*time.Second, func() { a.Close() })
	defer stop.Stop()
	if _, err := a.Read(make([]byte, 1)); !errors.Is(err, os.ErrDeadlineExceeded) {
		t.Errorf("it ended with %v", err)
	}
}

// A peer that stops reading, such as a paused exec session, is not considered lost.
func TestSlowPeerIsKept(t *testing.T) {
	t.Parallel()
	a, b := pair(t)
	must(t, watchConn(a, testPeerTimeout))
	const size = 32 << 20 // more than the kernel buffers
	sent := make(chan error, 1)
	go func() {
		_, err := a.Write(make([]byte, size))
		sent <- err
	}()
	select {
	case err := <-sent:
		t.Fatalf("nobody has read it, and it is sent: %v", err)
	case <-time.After(3 * testPeerTimeout):
	}
	n, err := io.CopyN(io.Discard, b, size)
	must(t, err)
	must(t, <-sent)
	if n != size {
		t.Errorf("%d bytes of %d came", n, size)
	}
}

var must = testenv.Must
