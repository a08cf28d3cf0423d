// Package pids sets the next PID of a restored PID namespace. It stores nothing in the checkpoint.
//
// The one rule for callers: all processes must be restored, and must not run yet.
package pids

import (
	"fmt"
	"os"
	"os/exec"
	"strconv"

	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime/sys/osthread"
	"github.com/vzcluster/vzcluster/runtime/sys/proc"
)

// RestoreLast makes the restored PID namespace allocate new PIDs above the existing ones. CRIU requests each PID
// explicitly, so the kernel would otherwise start again at 1. CRIU cannot restore a socket pair, as Postfix uses, if a
// process shares one end with a child that has a lower PID. Such a container could be migrated only once.
func RestoreLast(pids []int) error {
	last := 0
	of := 0
	for _, pid := range pids {
		if n := proc.Status(pid).InnerPID(); n > last {
			last = n
			of = pid
		}
	}
	if last == 1 {
		return nil // the kernel starts there anyway
	}
	ns, err := os.Open(proc.Path(of, "ns/pid"))
	if err != nil {
		return fmt.Errorf("failed to set the container's last PID: %w", err)
	}
	defer ns.Close()
	if err := osthread.Run(func() error { return setLastPID(int(ns.Fd()), last) }); err != nil {
		return fmt.Errorf("failed to set the container's last PID: %w", err)
	}
	return nil
}

// setLastPID writes ns_last_pid from a child process. The file applies to the writer's PID namespace, which a thread
// cannot enter.
func setLastPID(ns, last int) error {
	if err := unix.Setns(ns, unix.CLONE_NEWPID); err != nil {
		return err
	}
	out, err := exec.Command("sh", "-c", "echo $0 >/proc/sys/kernel/ns_last_pid", strconv.Itoa(last)).CombinedOutput()
	if err != nil {
		return fmt.Errorf("%w: %s", err, out)
	}
	return nil
}
