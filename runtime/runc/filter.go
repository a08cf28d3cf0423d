package runc

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"time"
	"unsafe"

	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime/sys/osthread"
)

// filter is a compiled seccomp filter: an array of struct sock_filter.
type filter []byte

const (
	instructionSize = int(unsafe.Sizeof(unix.SockFilter{}))
	// readTimeout bounds the wait for a process to stop. It does not stop while its container is frozen.
	readTimeout = time.Second
)

// readFilter returns the first filter that was installed in a process, which the process cannot change or remove. The
// process must be in the pid namespace of init. It is stopped for a moment.
func readFilter(ctx context.Context, pid, init int) (filter, error) {
	ctx, cancel := context.WithTimeout(ctx, readTimeout)
	defer cancel()
	var f filter
	done := make(chan error, 1)
	go func() {
		done <- osthread.Run(func() (err error) {
			if f, err = traceFilter(ctx, pid); err != nil {
				return err
			}
			return checkPIDNamespace(pid, init) // while it is traced, its pid cannot be reused
		})
	}()
	select {
	case err := <-done:
		return f, err
	case <-ctx.Done(): // PTRACE_SEIZE waits for an execve, which the container can delay
		return nil, ctx.Err()
	}
}

// traceFilter stops a process and returns its first filter. The process continues when the calling thread exits.
// PTRACE_DETACH could discard a signal.
func traceFilter(ctx context.Context, pid int) (filter, error) {
	if err := unix.PtraceSeize(pid); err != nil {
		return nil, err
	}
	if err := unix.PtraceInterrupt(pid); err != nil {
		return nil, err
	}
	buf := make(filter, unix.BPF_MAXINSNS*instructionSize)
	for ctx.Err() == nil {
		n, _, errno := unix.Syscall6(unix.SYS_PTRACE, unix.PTRACE_SECCOMP_GET_FILTER,
			uintptr(pid), 0, uintptr(unsafe.Pointer(&buf[0])), 0, 0)
		switch errno {
		case 0:
			return buf[:int(n)*instructionSize], nil
		case unix.ESRCH: // not stopped yet; wait4 has no timeout, and could reap the process
			time.Sleep(200 * time.Microsecond)
		default:
			return nil, errno
		}
	}
	return nil, ctx.Err()
}

// checkPIDNamespace returns an error unless two processes are in the same pid namespace.
func checkPIDNamespace(pid, init int) error {
	a, errA := os.Stat(fmt.Sprintf("/proc/%d/ns/pid", pid))
	b, errB := os.Stat(fmt.Sprintf("/proc/%d/ns/pid", init))
	if errA != nil || errB != nil || !os.SameFile(a, b) {
		return errors.Join(fmt.Errorf("process %d is not in the container", pid), errA, errB)
	}
	return nil
}

// start starts a command under the filter and with a new, empty session keyring. It starts nothing if it cannot set up
// both. No other thread of this process gets either, because Go creates no threads from a locked one.
func (f filter) start(cmd *exec.Cmd) error {
	if len(f) == 0 || len(f)%instructionSize != 0 || len(f) > unix.BPF_MAXINSNS*instructionSize {
		return fmt.Errorf("%d bytes are not a seccomp filter", len(f))
	}
	return osthread.Run(func() error {
		if _, err := unix.KeyctlInt(unix.KEYCTL_JOIN_SESSION_KEYRING, 0, 0, 0, 0); err != nil && err != unix.ENOSYS {
			return fmt.Errorf("failed to create a session keyring: %w", err)
		}
		program := unix.SockFprog{
			Len: uint16(len(f) / instructionSize), Filter: (*unix.SockFilter)(unsafe.Pointer(&f[0])),
		}
		const flags = unix.SECCOMP_FILTER_FLAG_SPEC_ALLOW // runc's default
		_, _, errno := unix.Syscall(unix.SYS_SECCOMP, unix.SECCOMP_SET_MODE_FILTER, flags,
			uintptr(unsafe.Pointer(&program)))
		if errno != 0 {
			return fmt.Errorf("failed to install the seccomp filter: %w", errno)
		}
		return cmd.Start()
	})
}
