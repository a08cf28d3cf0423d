package process

import (
	"errors"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime/testenv"
)

// Routing daemons and keepalived choose the interface by its index, which getsockopt does not return.
func TestMulticastInterfaceIsKept(t *testing.T) {
	testenv.NeedRoot(t)
	socket := func() int {
		fd, err := unix.Socket(unix.AF_INET, unix.SOCK_DGRAM|unix.SOCK_CLOEXEC, 0)
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { unix.Close(fd) })
		return fd
	}
	source, target := socket(), socket()
	const loopback = 1
	set := unix.SetsockoptIPMreqn(source, unix.SOL_IP, unix.IP_MULTICAST_IF, &unix.IPMreqn{Ifindex: loopback})
	saved, err := readInterfaceOptions(source)
	if err := errors.Join(set, err, applyOptions(target, file{Interfaces: saved})); err != nil {
		t.Fatal(err)
	}
	if got, err := readInterfaceOptions(target); got["IP_MULTICAST_IF"] != "lo" {
		t.Errorf("the restored socket has %v: %v", got, err)
	}
}
