package cgroup

import (
	"bytes"

	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime/sys/proc"
)

// ptrace cannot attach to a stopped process (SIGSTOP, ^Z) in a frozen v1 cgroup: the kernel waits for the process to
// react, which it cannot do before the thaw, and CRIU hangs. Attaching works if the stop signal is still pending, and
// CRIU handles that case. Such a process stops at the thaw without running.

// stopped returns the processes in pids that are stopped.
func stopped(pids []int) (out []int) {
	for _, pid := range pids {
		if state(pid) == 'T' {
			out = append(out, pid)
		}
	}
	return out
}

// stopAgain turns the stop of each frozen process into a pending signal. Its parent is notified as for any other stop.
func stopAgain(pids []int) {
	for _, pid := range pids {
		at, err := proc.ReadFile(proc.Path(pid, "wchan"))
		if err == nil && len(at) > 1 && !bytes.HasPrefix(at, []byte("do_signal_stop")) {
			continue // it was continued before the freeze; a kernel without wchan reports "0"
		}
		signal := stopSignal(pid)
		if unix.Kill(pid, unix.SIGCONT) == nil {
			_ = unix.Kill(pid, signal) // it may have exited
		}
	}
}

// stopSignal returns the signal that has stopped a process. The kernel forgets it when the parent has collected it.
func stopSignal(pid int) unix.Signal {
	stat, _ := proc.ReadStat(pid) // it may have exited
	switch signal := unix.Signal(stat.ExitStatus); signal {
	case unix.SIGTSTP, unix.SIGTTIN, unix.SIGTTOU:
		return signal
	}
	return unix.SIGSTOP
}

// state returns the state letter of a process from /proc/PID/stat.
func state(pid int) byte {
	if stat, err := proc.ReadStat(pid); err == nil {
		return stat.State[0]
	}
	return 0
}
