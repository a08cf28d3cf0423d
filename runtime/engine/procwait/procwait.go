// Package procwait waits for processes that need not be children of the caller, and reads their exit status. It uses
// pidfds, so a wait blocks no thread.
//
// The one rule for callers: Status reaps a child, so nothing else may wait for it.
package procwait

import (
	"context"
	"fmt"
	"os"
	"syscall"
	"unsafe"

	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime/sys/proc"
)

// Signal sends a signal to a process and waits until it exits.
func Signal(ctx context.Context, pid int, sig unix.Signal) error {
	if err := unix.Kill(pid, sig); err != nil && err != unix.ESRCH {
		return fmt.Errorf("failed to signal process %s: %w", proc.Guest(pid), err)
	}
	return Wait(ctx, pid)
}

// Wait blocks until a process exits or ctx is done. It costs one file descriptor and no thread.
func Wait(ctx context.Context, pid int) error {
	return awaitExit(ctx, pid, func(syscall.RawConn) {})
}

// Unknown is the status of a process that neither exited nor was signaled, as far as the caller can tell.
const Unknown = ^unix.WaitStatus(0)

// Status is like Wait but also returns the exit status. The status is Unknown if another parent has reaped the process
// first and the kernel is older than 6.15.
func Status(ctx context.Context, pid int) (status unix.WaitStatus, err error) {
	status = Unknown
	err = awaitExit(ctx, pid, func(conn syscall.RawConn) {
		var isChild bool
		_ = conn.Control(func(fd uintptr) {
			if status, isChild = childStatus(int(fd)); isChild {
				return
			}
			var err error
			if status, err = ZombieStatus(pid); err != nil {
				status = reapedStatus(int(fd))
			}
		})
	})
	return status, err
}

// awaitExit waits until a process exits and then calls exited with its pidfd.
func awaitExit(ctx context.Context, pid int, exited func(pidfd syscall.RawConn)) error {
	fd, err := unix.PidfdOpen(pid, unix.PIDFD_NONBLOCK)
	if err == unix.ESRCH {
		return nil
	}
	if err != nil {
		return fmt.Errorf("failed to watch process %s: %w", proc.Guest(pid), err)
	}
	f := os.NewFile(uintptr(fd), "pidfd")
	defer f.Close()
	stop := context.AfterFunc(ctx, func() { f.Close() })
	defer stop()
	conn, err := f.SyscallConn()
	if err != nil {
		return fmt.Errorf("failed to watch process %s: %w", proc.Guest(pid), err)
	}
	err = conn.Read(func(fd uintptr) bool { // the runtime's poller wakes us when the pidfd becomes readable
		n, _ := unix.Poll([]unix.PollFd{{Fd: int32(fd), Events: unix.POLLIN}}, 0)
		return n > 0
	})
	if ctx.Err() != nil {
		return ctx.Err()
	}
	if err != nil {
		return fmt.Errorf("failed to watch process %s: %w", proc.Guest(pid), err)
	}
	exited(conn)
	return nil
}

// Constants of struct siginfo.
const (
	cldExited    = 1
	statusOffset = 24
)

// childStatus reaps a child and returns its status. It returns false if the process is not a child.
func childStatus(pidfd int) (status unix.WaitStatus, isChild bool) {
	var info unix.Siginfo
	for {
		switch err := unix.Waitid(unix.P_PIDFD, pidfd, &info, unix.WEXITED, nil); err {
		case nil:
			n := *(*int32)(unsafe.Add(unsafe.Pointer(&info), statusOffset))
			if info.Code == cldExited {
				n <<= 8
			}
			return unix.WaitStatus(n), true
		case unix.EINTR:
		default:
			return 0, false
		}
	}
}

// reapedStatus returns the status of a process that its parent has reaped, or Unknown if the kernel does not report it.
func reapedStatus(pidfd int) unix.WaitStatus {
	info := unix.PidfdInfo{Mask: unix.PIDFD_INFO_EXIT}
	if err := unix.IoctlPidfdInfo(pidfd, &info); err != nil || info.Mask&unix.PIDFD_INFO_EXIT == 0 {
		return Unknown
	}
	return unix.WaitStatus(info.Exit_code)
}

// ZombieStatus returns the status of a process that has exited and is not reaped yet.
func ZombieStatus(pid int) (unix.WaitStatus, error) {
	stat, err := proc.ReadStat(pid)
	if err != nil {
		return 0, err
	}
	if stat.State != "Z" {
		return 0, unix.EAGAIN
	}
	return stat.ExitStatus, nil
}
