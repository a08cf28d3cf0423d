package tcp

import (
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime/testenv"
)

func TestReuseportProgramIsAnObstacle(t *testing.T) {
	testenv.NeedRoot(t)
	for _, kind := range []int{unix.SOCK_DGRAM, unix.SOCK_STREAM} {
		fd, err := unix.Socket(unix.AF_INET, kind|unix.SOCK_CLOEXEC, 0)
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { unix.Close(fd) })
		if err := unix.SetsockoptInt(fd, unix.SOL_SOCKET, unix.SO_REUSEPORT, 1); err != nil {
			t.Fatal(err)
		}
		if err := unix.Bind(fd, &unix.SockaddrInet4{Addr: [4]byte{127, 0, 0, 1}}); err != nil {
			t.Fatal(err)
		}
		if p, err := Inspect(fd); err != nil || p.Obstacle != "" {
			t.Errorf("without a program: %+v, %v", p, err)
		}
		first := unix.SockFprog{Len: 1, Filter: &unix.SockFilter{Code: unix.BPF_RET}}
		if err := unix.SetsockoptSockFprog(fd, unix.SOL_SOCKET, unix.SO_ATTACH_REUSEPORT_CBPF, &first); err != nil {
			t.Fatal(err)
		}
		if p, err := Inspect(fd); err != nil || !p.Lasting || !strings.Contains(p.Obstacle, "SO_REUSEPORT") {
			t.Errorf("with a program: %+v, %v", p, err)
		}
	}
}
