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

// The search is given numbers that this kernel has, as a newer kernel has some of those that vzcluster does not know.
func TestUnknownOptionsAreFound(t *testing.T) {
	k := kind{family: unix.AF_INET, socketType: unix.SOCK_DGRAM}
	fd, err := k.create()
	testenv.Must(t, err)
	defer unix.Close(fd)
	search := optionSearch{ranges: []numbers{{unix.SOL_SOCKET, unix.SO_COOKIE, unix.SO_ZEROCOPY}}}
	if found := search.changed(fd, k); len(found) > 0 {
		t.Errorf("a new socket has the settings %v", found)
	}

	testenv.Must(t, unix.SetsockoptInt(fd, unix.SOL_SOCKET, unix.SO_ZEROCOPY, 1))
	if found := search.changed(fd, k); len(found) != 1 || found[0].number != unix.SO_ZEROCOPY {
		t.Errorf("the socket has the settings %v, want SO_ZEROCOPY", found)
	}
}
