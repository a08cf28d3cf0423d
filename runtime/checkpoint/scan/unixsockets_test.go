package scan

import (
	"fmt"
	"net"
	"os"
	"path/filepath"
	"runtime"
	"strings"
	"testing"

	"github.com/mdlayher/netlink"
	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime/testenv"
)

// TestUnsettled sees a connection over a unix socket from the moment it is made until it is accepted.
func TestUnsettled(t *testing.T) {
	testenv.NeedRoot(t)
	done := make(chan struct{})
	go func() { // the thread ends with it, since it is never unlocked
		defer close(done)
		runtime.LockOSThread()
		if err := unix.Unshare(unix.CLONE_NEWNET); err != nil {
			t.Error(err)
			return
		}
		connecting(t, unix.Gettid())
	}()
	<-done
}

func connecting(t *testing.T, thread int) {
	c := Scanner{}
	expect := func(want bool, when string) {
		t.Helper()
		if got, err := c.Unsettled(thread, []int{os.Getpid()}); err != nil || got != want {
			t.Errorf("%s: %t, %v", when, got, err)
		}
	}
	expect(false, "without a socket")
	routing, err := netlink.Dial(unix.NETLINK_ROUTE, nil)
	if err == nil {
		defer routing.Close()
		_, err = routing.Send(netlink.Message{Header: netlink.Header{Flags: netlink.Request | netlink.Acknowledge}})
	}
	expect(true, fmt.Sprint("with an unread netlink message: ", err))
	_, err = routing.Receive()
	expect(false, fmt.Sprint("after reading it: ", err))
	dir := t.TempDir()
	for n := range 40 { // as many as a container has
		other, err := net.ListenUnixgram("unixgram", &net.UnixAddr{Name: filepath.Join(dir, strings.Repeat("n", n+1))})
		if err != nil {
			t.Error(err)
			return
		}
		defer other.Close()
	}
	path := filepath.Join(dir, "s")
	l, err := net.ListenUnix("unix", &net.UnixAddr{Name: path})
	if err != nil {
		t.Error(err)
		return
	}
	defer l.Close()
	expect(false, "before any connection")
	client, err := net.DialUnix("unix", nil, &net.UnixAddr{Name: path})
	if err != nil {
		t.Error(err)
		return
	}
	defer client.Close()
	expect(false, "while it is not accepted")
	server, err := l.AcceptUnix()
	if err != nil {
		t.Error(err)
		return
	}
	defer server.Close()
	expect(false, "once it is accepted")
	if _, err := client.Write([]byte("x")); err != nil {
		t.Error(err)
	}
	expect(false, "with a message that a checkpoint can carry")
	raw, err := server.SyscallConn()
	if err != nil {
		t.Error(err)
		return
	}
	if err := raw.Control(func(fd uintptr) {
		err = unix.SetsockoptInt(int(fd), unix.SOL_SOCKET, unix.SO_PASSCRED, 1)
	}); err != nil {
		t.Error(err)
	}
	expect(true, "with a message that says who sent it")
	if _, err := server.Read(make([]byte, 1)); err != nil {
		t.Error(err)
	}
	expect(false, "once it is read")
}
