package criu

import (
	"fmt"
	"os"
	"os/exec"
	"strconv"

	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime"
)

// countOn has the pid namespace of restored processes number new ones after those that are there. CRIU asks for each number, and by
// itself the kernel would begin anew at 1: CRIU cannot restore a socket pair, as Postfix has them, whose one end a process shares
// with a child of a lower number, so that such a container would move once and never again.
func countOn(pids []int) error {
	last, of := 0, 0
	for _, pid := range pids {
		if n := insidePID(pid); n > last {
			last, of = n, pid
		}
	}
	if last == 1 {
		return nil // that is where the kernel begins
	}
	ns, err := os.Open(fmt.Sprintf("/proc/%d/ns/pid", of))
	if err != nil {
		return fmt.Errorf("have the container's process numbers go on: %w", err)
	}
	defer ns.Close()
	if err := runtime.OnThread(func() error { return setLastPID(int(ns.Fd()), last) }); err != nil {
		return fmt.Errorf("have the container's process numbers go on: %w", err)
	}
	return nil
}

// setLastPID leaves it to a child: the kernel takes the number for the namespace of who writes it, and a thread cannot enter one.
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
