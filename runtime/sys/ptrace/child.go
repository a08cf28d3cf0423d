package ptrace

import (
	"fmt"
	"syscall"

	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime/sys/osthread"
)

// WithChild calls use with a new process, and kills it afterwards. The process makes only the system calls that use
// makes in it, so it can try settings that cannot be undone.
func WithChild(use func(child *Thread, pid int) error) error {
	return osthread.Run(func() error {
		traced := &syscall.ProcAttr{Sys: &syscall.SysProcAttr{Ptrace: true, Pdeathsig: unix.SIGKILL, Setpgid: true}}
		pid, err := syscall.ForkExec("/proc/self/exe", []string{"vzcluster-test"}, traced)
		if err != nil {
			return fmt.Errorf("failed to start a traced process: %w", err)
		}
		t := &Thread{tid: pid}
		if _, err := t.wait(); err != nil {
			return fmt.Errorf("failed to wait for a traced process: %w", err)
		}
		defer t.kill()

		if err := unix.PtraceSetOptions(pid, unix.PTRACE_O_EXITKILL|unix.PTRACE_O_TRACESYSGOOD); err != nil {
			return fmt.Errorf("failed to set the options of a traced process: %w", err)
		}
		if err := t.stopAtCall(); err != nil {
			return fmt.Errorf("failed to stop a traced process: %w", err)
		}
		return use(t, pid)
	})
}

func (t *Thread) kill() {
	err := unix.Kill(t.tid, unix.SIGKILL)
	for err == nil {
		_, err = t.wait()
	}
}

// Suspend stops the process of a thread with SIGSTOP. The thread can make no calls afterwards.
func (t *Thread) Suspend() error {
	if err := unix.Kill(t.tid, unix.SIGSTOP); err != nil {
		return err
	}
	for _, deliver := range []unix.Signal{0, unix.SIGSTOP} { // the tracer sees the signal first, and then the stop
		if err := unix.PtraceCont(t.tid, int(deliver)); err != nil {
			return err
		}
		if _, err := t.wait(); err != nil {
			return err
		}
	}
	return nil
}

// HoldExit waits until the child of WithChild is killed, and calls held. The child keeps its memory and does not exit
// until held returns. It calls ready once a kill would be noticed.
func (t *Thread) HoldExit(ready, held func()) error {
	if err := unix.PtraceSetOptions(t.tid, unix.PTRACE_O_EXITKILL|unix.PTRACE_O_TRACEEXIT); err != nil {
		return fmt.Errorf("failed to set the options of a traced process: %w", err)
	}
	ready()
	_, err := t.wait()
	held()
	if err != nil {
		return err
	}
	return unix.PtraceCont(t.tid, 0)
}
