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

// stopAgain turns the stop of each frozen process into a pending SIGSTOP. Its parent is notified as for any other stop.
func stopAgain(pids []int) {
	for _, pid := range pids {
		at, err := proc.ReadFile(proc.Path(pid, "wchan"))
		if err == nil && len(at) > 1 && !bytes.HasPrefix(at, []byte("do_signal_stop")) {
			continue // it was continued before the freeze; a kernel without wchan reports "0"
		}
		if unix.Kill(pid, unix.SIGCONT) == nil {
			_ = unix.Kill(pid, unix.SIGSTOP) // it may have exited
		}
	}
}

// state returns the state letter of a process from /proc/PID/stat.
func state(pid int) byte {
	if stat, err := proc.ReadStat(pid); err == nil {
		return stat.State[0]
	}
	return 0
}
