package scan

import (
	"os"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/sys/osthread"
	"github.com/vzcluster/vzcluster/runtime/testenv"
)

func TestSharedUDPPortsAreFound(t *testing.T) {
	testenv.NeedRoot(t)
	for name, c := range map[string]struct {
		ports []int
		want  uint16
	}{
		"workers":    {[]int{443, 443}, 443},
		"one worker": {[]int{443, 3478}, 0},
		"DNS":        {[]int{53, 53}, 0},
	} {
		t.Run(name, func(t *testing.T) {
			err := osthread.Run(func() error {
				if err := unix.Unshare(unix.CLONE_NEWNET); err != nil {
					return err
				}
				for _, port := range c.ports {
					if err := bindShared(t, port); err != nil {
						return err
					}
				}
				return nil
			})
			if err != nil {
				t.Fatal(err)
			}
			self := runtime.ScanRequest{Init: os.Getpid(), PIDs: []int{os.Getpid()}}
			found, err := Inventory(self, func(string) bool { return true })
			if err != nil {
				t.Fatal(err)
			}
			if got := found.Processes[0].SharedUDPPort; got != c.want {
				t.Errorf("got port %d, want %d", got, c.want)
			}
		})
	}
}

func bindShared(t *testing.T, port int) error {
	fd, err := unix.Socket(unix.AF_INET, unix.SOCK_DGRAM|unix.SOCK_CLOEXEC, 0)
	if err != nil {
		return err
	}
	t.Cleanup(func() { unix.Close(fd) })
	if err := unix.SetsockoptInt(fd, unix.SOL_SOCKET, unix.SO_REUSEPORT, 1); err != nil {
		return err
	}
	return unix.Bind(fd, &unix.SockaddrInet4{Port: port})
}
