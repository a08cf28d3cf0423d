package scan

import (
	"errors"
	"fmt"
	"os"
	"slices"

	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/checkpoint/keep/process"
	"github.com/vzcluster/vzcluster/runtime/checkpoint/keep/systemd"
	"github.com/vzcluster/vzcluster/runtime/sys/proc"
)

// containerOf describes the processes under init to package process.
func containerOf(init int, pids []int) (process.Container, error) {
	c := process.Container{PIDs: pids}
	b, err := os.ReadFile(proc.Path(init, "uid_map"))
	if err == nil {
		_, err = fmt.Sscan(string(b), new(uint32), &c.UIDBase)
	}
	if err != nil {
		return c, fmt.Errorf("failed to read the user IDs of the container: %w", err)
	}
	return c, nil
}

// obstacles adds the state that CRIU would drop without an error and that package process cannot keep.
func (s *reader) obstacles(shared []string) error {
	c, err := containerOf(s.scan.Init, s.pids)
	if err != nil {
		return err
	}
	c.Layouts = s.layouts
	s.layouts = nil // Check may replace them
	c.Spent = s.budget.Spent()
	c.Shared = shared
	found, err := process.Check(c)
	for _, o := range found {
		Block(&s.scan, o.PID, o.Obstacle)
	}
	return err
}

// Block adds an obstacle to a process, if the scan has that process.
func Block(scan *runtime.Scan, pid int, o runtime.Obstacle) {
	if i := slices.IndexFunc(scan.Processes, func(p runtime.Process) bool { return p.PID == pid }); i >= 0 {
		scan.Processes[i].Obstacles = append(scan.Processes[i].Obstacles, o)
	}
}

// systemdMemory adds an obstacle if package systemd would refuse the container.
func (s *reader) systemdMemory() {
	if err := systemd.Check(s.pids); err != nil {
		remedy := "restart the largest of them"
		if errors.Is(err, systemd.ErrUnknownLayout) {
			remedy = "upgrade vzcluster"
		}
		Block(&s.scan, s.scan.Init, runtime.Obstacle{
			What: err.Error(), Remedy: remedy + ", or migrate the container with --offline",
		})
	}
}

// unsettled reports whether frozen processes have something in transit that package process cannot keep.
func unsettled(init int, pids []int, hasEngine bool) (bool, error) {
	c, err := containerOf(init, pids)
	if err != nil {
		return false, err
	}
	return process.Unsettled(c, hasEngine)
}

// KernelNeeds implements runtime.ProcessScanner. It tries again, because a process that exits can cause an error.
func (Scanner) KernelNeeds(pids []int) (needs []string, err error) {
	for range 3 {
		if needs, err = process.KernelNeeds(pids); err == nil {
			return needs, nil
		}
	}
	return nil, fmt.Errorf("failed to find the kernel features that the processes use: %w", err)
}
