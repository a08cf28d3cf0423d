package pids

import (
	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/sys/proc"
)

// reexec is the signal that makes systemd re-execute itself and keep its state, as after an update.
const reexec = unix.Signal(34 + 25) // SIGRTMIN+25 in glibc

// ReexecSystemd re-executes the restored system and user instances of systemd, so that they identify their processes
// again.
func ReexecSystemd(pids []int) {
	for _, pid := range pids {
		if runtime.SystemdNeedsReexec(proc.SystemdVersion(pid)) {
			_ = unix.Kill(pid, reexec) // it may have exited
		}
	}
}
