// Package osthread runs a function on an OS thread that exits afterwards. The function may therefore change the
// thread's namespaces or credentials without an effect on the rest of the process.
//
// The one rule for callers: goroutines that the function starts run on other threads, which lack those changes.
package osthread

import (
	"errors"
	"runtime"

	"golang.org/x/sys/unix"
)

// Run runs f on a thread that exits afterwards, so that f may enter namespaces. It never uses the main thread: Go
// cannot terminate that one, and /proc/self refers to it.
func Run(f func() error) error {
	done := make(chan error, 1)
	go run(f, done)
	return <-done
}

func run(f func() error, done chan<- error) {
	runtime.LockOSThread()
	if unix.Gettid() != unix.Getpid() {
		done <- f()
		return // still locked, so the thread exits
	}
	other := make(chan error, 1) // while the main thread is held here, the next goroutine cannot get it
	go run(f, other)
	err := <-other
	runtime.UnlockOSThread()
	done <- err
}

const noSetuidFixup = 1 << 2 // SECBIT_NO_SETUID_FIXUP

// RunAsUser runs f on a thread that has this effective uid and keeps its capabilities.
func RunAsUser(uid uint32, f func() error) error {
	const unchanged = ^uintptr(0)
	return Run(func() error {
		if err := unix.Prctl(unix.PR_SET_SECUREBITS, noSetuidFixup, 0, 0, 0); err != nil {
			return err
		}
		// unix.Setresuid would change every thread.
		if _, _, errno := unix.RawSyscall(unix.SYS_SETRESUID, unchanged, uintptr(uid), unchanged); errno != 0 {
			return errno
		}
		return f()
	})
}

// RunAsOwner runs f on a thread that creates files with this uid and gid, and keeps its capabilities. A file system
// that a container has mounted lets only the container's ids create or rename files.
func RunAsOwner(id uint32, f func() error) error {
	if unix.Geteuid() != 0 {
		return f()
	}
	return Run(func() error {
		if err := unix.Prctl(unix.PR_SET_SECUREBITS, noSetuidFixup, 0, 0, 0); err != nil {
			return err
		}
		if err := errors.Join(unix.Setfsgid(int(id)), unix.Setfsuid(int(id))); err != nil {
			return err
		}
		return f()
	})
}
