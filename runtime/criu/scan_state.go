package criu

import (
	"fmt"
	"os"
	"slices"

	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/criu/procstate"
)

// containerOf describes the processes under init to package procstate.
func containerOf(init int, pids []int) (procstate.Container, error) {
	c := procstate.Container{PIDs: pids}
	b, err := os.ReadFile(fmt.Sprintf("/proc/%d/uid_map", init))
	if err == nil {
		_, err = fmt.Sscan(string(b), new(uint32), &c.UIDBase)
	}
	if err != nil {
		return c, fmt.Errorf("failed to read the user IDs of process %d: %w", init, err)
	}
	return c, nil
}

// obstacles adds the state that CRIU would drop without an error and that package procstate cannot keep.
func (s *scanner) obstacles() error {
	c, err := containerOf(s.scan.Init, s.pids)
	if err != nil {
		return err
	}
	found, err := procstate.Check(c)
	for _, o := range found {
		if i := slices.IndexFunc(s.scan.Processes, func(p runtime.Process) bool { return p.PID == o.PID }); i >= 0 {
			s.scan.Processes[i].Obstacles = append(s.scan.Processes[i].Obstacles, o.Obstacle)
		}
	}
	return err
}

// unsettled reports whether frozen processes have something in transit that procstate cannot keep.
func unsettled(init int, pids []int) (bool, error) {
	c, err := containerOf(init, pids)
	if err != nil {
		return false, err
	}
	return procstate.Unsettled(c)
}

// withOwnKeyring starts a program with a new session keyring. Restored processes inherit CRIU's, and must not get the
// agent's.
func withOwnKeyring(start func() error) error {
	return runtime.OnThread(func() error {
		_, err := unix.KeyctlInt(unix.KEYCTL_JOIN_SESSION_KEYRING, 0, 0, 0, 0)
		if err != nil && err != unix.ENOSYS && err != unix.EPERM { // then the processes cannot use keyrings either
			return fmt.Errorf("failed to create a session keyring: %w", err)
		}
		return start()
	})
}
