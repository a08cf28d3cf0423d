package memory

import (
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"os/exec"
	"sync"
	"syscall"
	"unsafe"

	"golang.org/x/sys/unix"
)

// GuardProcess implements LazyGuard with a process. While it lives, missing pages cannot read as zeros. It kills
// the container if its socket closes without a release.
type GuardProcess struct {
	mu       sync.Mutex
	conn     *net.UnixConn
	lost     chan struct{}
	released bool
}

// Messages to the guard: hold the attached descriptor, or exit.
const (
	guardHold    = 'h'
	guardRelease = 'r'
)

// guardFD is the guard's end of the socket.
const guardFD = 3

// StartGuard starts a command that must call RunGuard.
func StartGuard(name string, args ...string) (*GuardProcess, error) {
	fds, err := unix.Socketpair(unix.AF_LOCAL, unix.SOCK_STREAM|unix.SOCK_CLOEXEC, 0)
	if err != nil {
		return nil, fmt.Errorf("failed to start the memory guard: %w", err)
	}
	theirs := os.NewFile(uintptr(fds[1]), "guard")
	defer theirs.Close()
	conn, err := unixConn(fds[0])
	if err != nil {
		return nil, err
	}
	cmd := exec.Command(name, args...)
	cmd.ExtraFiles = []*os.File{theirs}
	cmd.SysProcAttr = &syscall.SysProcAttr{Setsid: true} // signals to the agent's terminal or group must not reach it
	if err := cmd.Start(); err != nil {
		conn.Close()
		return nil, fmt.Errorf("failed to start the memory guard: %w", err)
	}
	_ = os.WriteFile(fmt.Sprintf("/proc/%d/oom_score_adj", cmd.Process.Pid), []byte("-1000"), 0) // best effort
	g := &GuardProcess{conn: conn, lost: make(chan struct{})}
	go func() {
		_ = cmd.Wait() // only the exit matters
		close(g.lost)
	}()
	return g, nil
}

func unixConn(fd int) (*net.UnixConn, error) {
	f := os.NewFile(uintptr(fd), "socket")
	defer f.Close()
	c, err := net.FileConn(f)
	if err != nil {
		return nil, fmt.Errorf("failed to open the guard's socket: %w", err)
	}
	return c.(*net.UnixConn), nil
}

// Hold implements LazyGuard. It waits for no reply, because a descriptor in the socket's queue is held too.
func (g *GuardProcess) Hold(fd int) error {
	if _, _, err := g.conn.WriteMsgUnix([]byte{guardHold}, unix.UnixRights(fd), nil); err != nil {
		return fmt.Errorf("failed to pass a descriptor to the memory guard: %w", err)
	}
	return nil
}

// Release implements LazyGuard.
func (g *GuardProcess) Release() error {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.released {
		return nil
	}
	g.released = true
	_, err := g.conn.Write([]byte{guardRelease})
	if errors.Is(err, unix.EPIPE) { // the guard has exited
		err = nil
	}
	return errors.Join(err, g.conn.Close())
}

// Lost implements LazyGuard.
func (g *GuardProcess) Lost() <-chan struct{} { return g.lost }

// RunGuard is the main loop of the guard process. It returns after a release. If the agent dies first, it calls end,
// which must not return before the container's processes have exited. It skips end if all guarded processes have
// already exited, because the container may have been restarted.
func RunGuard(end func() error) error {
	conn, err := unixConn(guardFD)
	if err != nil {
		return err
	}
	held := []int{}
	limit := 64
	buf := make([]byte, 1)
	oob := make([]byte, unix.CmsgSpace(4))
	for {
		_, n, _, _, err := conn.ReadMsgUnix(buf, oob)
		if err == nil && buf[0] == guardRelease {
			return nil
		}
		if err != nil {
			if !errors.Is(err, io.EOF) {
				err = fmt.Errorf("failed to read from the agent: %w", err)
			}
			held = closeExited(held)
			if len(held) == 0 {
				return err
			}
			return errors.Join(end(), err)
		}
		msgs, err := unix.ParseSocketControlMessage(oob[:n])
		if err != nil || len(msgs) != 1 {
			continue
		}
		fds, err := unix.ParseUnixRights(&msgs[0])
		if err != nil {
			continue
		}
		held = append(held, fds...)
		if len(held) > limit {
			held = closeExited(held)
			limit = 2*len(held) + 64
		}
	}
}

// closeExited closes the descriptors of processes that have exited, and returns the others.
func closeExited(held []int) (kept []int) {
	for _, fd := range held {
		if exited(fd) {
			unix.Close(fd)
		} else {
			kept = append(kept, fd)
		}
	}
	return kept
}

// probeAddress is a valid user address on every host, above vm.mmap_min_addr.
const probeAddress = 1 << 30

// exited reports whether the process of a userfaultfd has exited. It probes by removing write protection, which is
// never set.
func exited(fd int) bool {
	arg := struct{ start, size, mode uint64 }{probeAddress, PageSize, 0}
	_, _, e := unix.Syscall(unix.SYS_IOCTL, uintptr(fd), uffdProtect, uintptr(unsafe.Pointer(&arg)))
	return e == unix.ESRCH
}
