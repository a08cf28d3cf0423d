package engine

import (
	"errors"
	"fmt"
	"math"
	"slices"
	"sync"
	"time"

	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/engine/session"
	"github.com/vzcluster/vzcluster/runtime/sys/budget"
	"github.com/vzcluster/vzcluster/runtime/sys/stall"
)

// scanner inspects the processes of a container before a checkpoint.
type scanner struct {
	oci      runtime.OCI
	cgroups  runtime.CgroupStats
	network  runtime.NetworkTransfer
	criu     runtime.ProcessScanner
	stalls   stall.Tracker
	refusals sync.Map // by CTID: the latest refusal, if no scan has passed since
}

// scanTimeout ends the wait for a scan that a container blocks. The budget of a scan ends one that is only slow.
const scanTimeout = 2 * time.Minute

// refusal is the error of a scan that has exceeded its budget.
type refusal struct {
	err error
	at  time.Time
}

// alone runs one scan of a container at a time. If the scan that it has waited for exceeds its budget, it returns that
// error, and does not spend the same time again.
func (s *scanner) alone(id int, read func() (runtime.Scan, error)) (runtime.Scan, error) {
	requested := time.Now()
	return stall.RunAlone(&s.stalls, id, scanTimeout, func() (runtime.Scan, error) {
		if last, refused := s.refusals.Load(id); refused && last.(refusal).at.After(requested) {
			return runtime.Scan{}, last.(refusal).err
		}
		s.refusals.Delete(id)
		scan, err := read()
		if errors.Is(err, budget.ErrExceeded) {
			s.refusals.Store(id, refusal{err, time.Now()})
		}
		return scan, err
	})
}

// Scan reads the state of a running container that a checkpoint has to save. Mounts are those of its spec.
func (s *scanner) Scan(id int, mounts ...runtime.DirMount) (runtime.Scan, error) {
	return s.alone(id, func() (runtime.Scan, error) { return s.scan(id, mounts) })
}

// inventory returns runtime.ProcessScanner.Inventory of a running container, with its KernelNeeds. If the container is
// too large or blocks the scan, the result is incomplete: that must not prevent a migration that stops the container,
// and Scan refuses the others.
func (s *scanner) inventory(id int) (runtime.Scan, error) {
	scan, err := s.alone(id, func() (runtime.Scan, error) {
		scan, _, err := s.processes(id, exact, s.criu.Inventory)
		if err == nil {
			scan.KernelNeeds, _ = s.kernelNeeds(id) // Scan reports an error
		}
		return scan, err
	})
	if errors.Is(err, budget.ErrExceeded) || errors.Is(err, stall.ErrStalled) {
		return scan, nil
	}
	return scan, err
}

func (s *scanner) scan(id int, mounts []runtime.DirMount) (runtime.Scan, error) {
	scan, init, err := s.processes(id, bounded, func(r runtime.ScanRequest) (runtime.Scan, error) {
		r.Shared = runtime.SharedPaths(mounts)
		return s.criu.Scan(r)
	})
	scan.Processes = session.WithoutHelpers(scan.Processes)
	s.excuseThrottled(id, scan.Processes)
	if err == nil {
		scan.Network, err = s.network.Immovable(id, init)
	}
	if err == nil {
		scan.KernelNeeds, err = s.kernelNeeds(id)
	}
	return scan, err
}

// excuseThrottled clears Stuck in a container with I/O limits. Its processes may always be waiting for those limits,
// which the freeze lifts. The freeze names a process that waits for something else.
func (s *scanner) excuseThrottled(id int, processes []runtime.Process) {
	someWait := slices.ContainsFunc(processes, func(p runtime.Process) bool { return p.Stuck })
	if !someWait || !s.cgroups.LimitsIO(id) {
		return
	}
	for i := range processes {
		processes[i].Stuck = false
	}
}

func (s *scanner) kernelNeeds(id int) ([]string, error) {
	pids, err := s.cgroups.PIDs(id)
	if err != nil {
		return nil, err
	}
	needs, err := s.criu.KernelNeeds(pids)
	if err != nil {
		return nil, err
	}
	st, err := s.oci.Status(id)
	if err != nil || !st.Running {
		return needs, err
	}
	ofNetwork, err := s.network.KernelNeeds(st.PID)
	return append(needs, ofNetwork...), err
}

// precision says how a scan counts the pages that processes share.
type precision int

const (
	bounded precision = iota // it reports upper bounds if even those fit into the container's limit
	exact
)

// smallSharing is the number of shared bytes below which an upper bound serves as the exact count.
const smallSharing = 16 << 20

// tolerance returns the runtime.ScanRequest.Tolerance for a container with this limit and use, in bytes.
func (p precision) tolerance(limit, used int64) int64 {
	bytes := (limit - used) / 2 // Footprint.Required counts copies twice at most
	if limit == 0 {
		bytes = math.MaxInt64
	}
	if p == exact {
		return min(bytes, smallSharing)
	}
	return bytes
}

// processes reads the processes of a running container, and predicts its memory after a restore. It also returns the
// pid of its init.
func (s *scanner) processes(
	id int, p precision, read func(runtime.ScanRequest) (runtime.Scan, error),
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
	u, err := s.cgroups.Usage(id)
	if err != nil {
		return scan, 0, err
	}
	scan, err = read(runtime.ScanRequest{Init: st.PID, PIDs: pids, Tolerance: p.tolerance(u.Limit, u.Own)})
	scan.Memory.Limit = u.Limit
	scan.Memory.Used = u.Own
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

// recheck repeats the part of Scan that a frozen container needs; see runtime.ProcessScanner.Recheck.
func (s *scanner) recheck(id int, p precision) (runtime.Scan, error) {
	scan, _, err := s.processes(id, p, s.criu.Recheck)
	return scan, err
}

// memoryError explains why a restore would exceed the memory limit. It returns nil if the restore fits.
func memoryError(f runtime.Footprint) error {
	if what, remedy := f.Problem(false); what != "" {
		return fmt.Errorf("%s; %s", what, remedy)
	}
	return nil
}
