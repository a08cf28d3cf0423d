package scan

import (
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/mdlayher/netlink"
	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime/testenv"
)

// TestUnsettled sees a connection over a unix socket from the moment it is made until it is accepted.
func TestUnsettled(t *testing.T) {
	testenv.NeedRoot(t)
	const inside = "VZCLUSTER_TEST_OWN_NETWORK"
	if os.Getenv(inside) != "" {
		connecting(t, os.Getpid())
		return
	}
	// In the machine's network namespace, the process would see the unread messages of other programs.
	child := exec.Command(os.Args[0], "-test.run=^TestUnsettled$")
	child.Env = append(os.Environ(), inside+"=1")
	child.SysProcAttr = &unix.SysProcAttr{Cloneflags: unix.CLONE_NEWNET}
	if out, err := child.CombinedOutput(); err != nil {
		t.Errorf("%v: %s", err, out)
	}
}

func connecting(t *testing.T, pid int) {
	c := Scanner{}
	expect := func(want bool, when string) {
		t.Helper()
		if got, err := c.Unsettled(pid, []int{pid}); err != nil || got != want {
			t.Errorf("%s: %t, %v", when, got, err)
		}
	}
	expect(false, "without a socket")
	routing, err := netlink.Dial(unix.NETLINK_ROUTE, nil)
	if err != nil {
		t.Fatal(err)
	}
	defer routing.Close()
	for range 2 {
		_, err = routing.Send(netlink.Message{Header: netlink.Header{Flags: netlink.Request | netlink.Acknowledge}})
	}
	expect(true, fmt.Sprint("with two unread netlink messages: ", err))
	_, err = routing.Receive()
	expect(false, fmt.Sprint("with a single acknowledgement: ", err))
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
