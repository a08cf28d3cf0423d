package engine

import (
	"fmt"
	"math"

	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/engine/session"
)

// scanner inspects the processes of a container before a checkpoint.
type scanner struct {
	oci     runtime.OCI
	cgroups runtime.CgroupStats
	network runtime.NetworkTransfer
	criu    runtime.ProcessScanner
}

// Scan reads the state of a running container that a checkpoint has to save.
func (s *scanner) Scan(id int) (runtime.Scan, error) {
	scan, init, err := s.processes(id, s.criu.Scan)
	if err == nil {
		scan.Network, err = s.network.Immovable(id, init)
	}
	if err == nil {
		scan.Memory, err = s.Footprint(id)
	}
	if err == nil {
		scan.KernelNeeds, err = s.kernelNeeds(id)
	}
	return scan, err
}

func (s *scanner) kernelNeeds(id int) ([]string, error) {
	pids, err := s.cgroups.PIDs(id)
	if err != nil {
		return nil, err
	}
	return s.criu.KernelNeeds(pids)
}

// processes reads the processes of a running container. It also returns the pid of its init.
func (s *scanner) processes(
	id int, read func(int, []int) (runtime.Scan, error),
) (scan runtime.Scan, init int, err error) {
	st, err := s.oci.Status(id)
	if err != nil {
		return scan, 0, err
	}
	if !st.Running {
		return scan, 0, fmt.Errorf("container %d: %w", id, runtime.ErrNotRunning)
	}
	pids, err := s.cgroups.PIDs(id)
	if err != nil {
		return scan, 0, err
	}
	scan, err = read(st.PID, pids)
	scan.Processes = session.WithoutHelpers(scan.Processes)
	return scan, st.PID, err
}

// ExecProcesses returns the processes that were started from outside. The container may be frozen.
func (s *scanner) ExecProcesses(id int) ([]runtime.Process, error) {
	st, err := s.oci.Status(id)
	if err != nil {
		return nil, err
	}
	pids, err := s.cgroups.PIDs(id)
	if err != nil {
		return nil, err
	}
	return s.criu.ExecProcesses(st.PID, pids), nil
}

// Databases returns the processes of a container that use an SQLite database or a runtime.TmpfsFile. The container may
// be frozen.
func (s *scanner) Databases(id int) ([]runtime.Process, error) {
	st, err := s.oci.Status(id)
	if err != nil {
		return nil, err
	}
	pids, err := s.cgroups.PIDs(id)
	if err != nil {
		return nil, err
	}
	return s.criu.Databases(st.PID, pids), nil
}

// smallSharing is the number of shared bytes below which an upper bound serves as the exact count.
const smallSharing = 16 << 20

// Footprint predicts the memory that a running or frozen container needs after a restore. Its sizes are upper bounds
// if even those fit into the container's limit.
func (s *scanner) Footprint(id int) (runtime.Footprint, error) { return s.footprint(id, false) }

func (s *scanner) footprint(id int, exact bool) (runtime.Footprint, error) {
	u, err := s.cgroups.Usage(id)
	if err != nil {
		return runtime.Footprint{}, err
	}
	pids, err := s.cgroups.PIDs(id)
	if err != nil {
		return runtime.Footprint{}, err
	}
	tolerance := (u.Limit - u.Own) / 2 // Footprint.Required counts copies twice at most
	if u.Limit == 0 {
		tolerance = math.MaxInt64
	}
	if exact {
		tolerance = min(tolerance, smallSharing)
	}
	return runtime.Footprint{Limit: u.Limit, Used: u.Own, Sharing: s.criu.Sharing(pids, tolerance)}, nil
}

// memoryError explains why a restore would exceed the memory limit. It returns nil if the restore fits.
func memoryError(f runtime.Footprint) error {
	if what, remedy := f.Problem(false); what != "" {
		return fmt.Errorf("%s; %s", what, remedy)
	}
	return nil
}
