// Package oomscore makes the OOM killer choose a container's init last. The kernel kills the process with the most
// memory, and adds a thousandth of the memory limit for each point of its oom_score_adj. Init keeps the score 0, and
// all other processes get a higher one.
//
// The one rule for callers: never give a container a negative score, which would protect it at the expense of the host.
package oomscore

import (
	"errors"
	"fmt"
	"os"
	"slices"
	"strconv"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/sys/osthread"
	"github.com/vzcluster/vzcluster/runtime/sys/proc"
)

const (
	systemdSize = 24 << 20 // bytes; about twice of what systemd usually has
	usualScore  = 99       // systemd gives user managers 100, which must stay above services
	maxScore    = 900      // a process can still ask to be killed first
)

// Service returns the score of a systemd unit without OOMScoreAdjust, for a memory limit in bytes. 0 is no limit.
func Service(ram int64) int { return min(max(usualScore, points(systemdSize, ram)), maxScore) }

// lowest returns the least score with which a process is killed before an init of this size. A unit that asks for a
// negative score has it, and is therefore killed after other units.
func lowest(initSize, ram int64) int { return min(points(initSize+initSize/4, ram), Service(ram)-1) }

// points returns the score that outweighs a number of bytes.
func points(size, ram int64) int {
	if ram <= 0 {
		return 1
	}
	return int(size*1000/ram) + 1
}

// Container is a running container.
type Container struct {
	Init int   // pid
	RAM  int64 // memory limit in bytes; 0: none
	PIDs func() ([]int, error)
}

// ProtectInit raises the scores that are too low, such as those that processes have inherited from init.
func (c Container) ProtectInit() error {
	pids, err := c.PIDs()
	if err != nil {
		return err
	}
	if err := c.removeOffset(pids); err != nil {
		return err
	}
	return c.raise(pids, c.lowest())
}

// offsetStep is the unit of an offset that agents of feature level 2 have added to all scores of a container. Saved
// memory can still have it. The score of init is the offset.
const offsetStep = 97

func (c Container) removeOffset(pids []int) error {
	offset, _ := scoreOf(c.Init)
	if offset <= 0 || offset%offsetStep != 0 {
		return nil
	}
	for some := range slices.Chunk(pids, maxOpen) {
		if err := c.change(some, func(score int) int { return max(score-offset, 0) }); err != nil {
			return err
		}
	}
	return nil
}

// Victim returns the process that the OOM killer would choose, and init only if there is no other. It omits processes
// that are being killed.
func (c Container) Victim() (runtime.Victim, error) {
	pids, err := c.PIDs()
	if err != nil {
		return runtime.Victim{}, err
	}
	victim := 0
	most := int64(-1)
	for _, pid := range pids {
		status := proc.Status(pid)
		size := status.Bytes("VmRSS") + status.Bytes("VmSwap") + status.Bytes("VmPTE")
		pending, _ := strconv.ParseUint(status.Word("ShdPnd"), 16, 64)
		if size == 0 || pending&(1<<(unix.SIGKILL-1)) != 0 {
			continue
		}
		score, _ := scoreOf(pid)
		badness := size + int64(max(score, 0))*(c.RAM/1000)
		if pid == c.Init {
			badness = 0
		}
		if badness > most {
			victim = pid
			most = badness
		}
	}
	if victim == 0 {
		return runtime.Victim{}, nil
	}
	return runtime.Victim{PID: victim, Name: proc.Name(victim), IsInit: victim == c.Init}, nil
}

// AddCommand gives a process that was started from outside the score of the container's own processes.
func (c Container) AddCommand(pid int) error {
	if proc.Name(c.Init) == "systemd" {
		return c.raise([]int{pid}, Service(c.RAM))
	}
	return c.raise([]int{pid}, c.lowest())
}

// lowest takes a small init for a constant size, so that the scores do not follow each of its page faults.
func (c Container) lowest() int {
	const smallInit = 3 << 20
	status := proc.Status(c.Init)
	size := status.Bytes("VmRSS") + status.Bytes("VmSwap")
	return lowest(max(size, smallInit), c.RAM)
}

// maxOpen is the most processes that one call of change changes. The next call of ProtectInit continues.
const maxOpen = 512

// raise gives processes other than init at least a score.
func (c Container) raise(pids []int, least int) error {
	pids = slices.DeleteFunc(slices.Clone(pids), func(pid int) bool { return pid == c.Init })
	return c.change(pids, func(score int) int { return max(score, least) })
}

// change replaces the scores of processes. It skips those that exit meanwhile.
func (c Container) change(pids []int, replace func(score int) int) error {
	next := func(pid int) (score int, differs bool) {
		old, ok := scoreOf(pid)
		score = replace(old)
		return score, ok && score != old
	}
	files := map[int]*os.File{}
	for _, pid := range pids {
		if _, differs := next(pid); !differs || len(files) == maxOpen {
			continue
		}
		if f, err := os.OpenFile(proc.Path(pid, "oom_score_adj"), os.O_WRONLY, 0); err == nil {
			defer f.Close()
			files[pid] = f
		}
	}
	if len(files) == 0 {
		return nil
	}

	// An open file stays with its process. This list proves that no process of the host had reused the pid.
	members, err := c.PIDs()
	if err != nil {
		return err
	}
	return withoutSysResource(func() error {
		for pid, f := range files {
			score, differs := next(pid)
			if !differs || !slices.Contains(members, pid) {
				continue
			}
			if _, err := f.WriteString(strconv.Itoa(score)); err != nil && !errors.Is(err, unix.ESRCH) {
				return fmt.Errorf("failed to change the OOM score of process %d: %w", pid, err)
			}
		}
		return nil
	})
}

func scoreOf(pid int) (score int, ok bool) {
	score, err := strconv.Atoi(strings.TrimSpace(proc.Read(pid, "oom_score_adj")))
	return score, err == nil
}

// withoutSysResource runs f without CAP_SYS_RESOURCE. With it, a new score would also become the lowest that the
// process may set, and a nested runc fails if it cannot set 0.
func withoutSysResource(f func() error) error {
	return osthread.Run(func() error {
		header := unix.CapUserHeader{Version: unix.LINUX_CAPABILITY_VERSION_3}
		var sets [2]unix.CapUserData
		if err := unix.Capget(&header, &sets[0]); err != nil {
			return fmt.Errorf("failed to read the capabilities: %w", err)
		}
		sets[0].Effective &^= 1 << unix.CAP_SYS_RESOURCE
		if err := unix.Capset(&header, &sets[0]); err != nil {
			return fmt.Errorf("failed to drop CAP_SYS_RESOURCE: %w", err)
		}
		return f()
	})
}
