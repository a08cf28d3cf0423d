// Package oomscore makes the OOM killer choose a container's init last. The kernel kills the process with the most
// memory, and adds a thousandth of the memory limit for each point of its oom_score_adj. Init keeps the score 0, and
// all other processes get a higher one. A level adds the same offset to all of them, so that the kernel chooses this
// container before others when the host runs out of memory.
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
	return c.raise(pids, c.lowest())
}

// levelStep is the offset of one level. The score of init records the offset, so it follows the container to other
// hosts. No multiple of this step is a score that people choose.
const levelStep = 97

// offset returns what SetLevel has added to the scores.
func (c Container) offset() int {
	if score, ok := scoreOf(c.Init); ok && score > 0 && score%levelStep == 0 {
		return score
	}
	return 0
}

// SetLevel replaces the offset of all scores. Level 0 has none, and the highest level is 10. A score that would exceed
// the kernel's maximum is cut, and is lower than before once the offset is gone.
func (c Container) SetLevel(level int) error {
	had := c.offset()
	want := level * levelStep
	if had == want {
		return nil
	}
	pids, err := c.PIDs()
	if err != nil {
		return err
	}

	pids = slices.DeleteFunc(pids, func(pid int) bool { return pid == c.Init })
	for some := range slices.Chunk(pids, maxOpen) {
		if err := c.change(some, func(score int) int { return withOffset(score, had) - had + want }); err != nil {
			return err
		}
	}
	return c.change([]int{c.Init}, func(int) int { return want })
}

// KillFirst kills the process that the OOM killer would choose, but never init. It returns the name of the process, or
// "" if there is none.
func (c Container) KillFirst() (name string, err error) {
	pids, err := c.PIDs()
	if err != nil {
		return "", err
	}
	victim := 0
	var most int64
	for _, pid := range pids {
		score, _ := scoreOf(pid)
		size := proc.Status(pid).Bytes("VmRSS")
		badness := size + int64(score)*c.RAM/1000
		if pid != c.Init && size > 0 && badness > most {
			victim = pid
			most = badness
		}
	}
	if victim == 0 {
		return "", nil
	}

	process, err := os.FindProcess(victim) // holds a pidfd, so the second list proves that the pid was not reused
	if err != nil {
		return "", err
	}
	defer process.Release()
	if pids, err = c.PIDs(); err != nil || !slices.Contains(pids, victim) {
		return "", err
	}
	return proc.Name(victim), process.Kill()
}

// withOffset adds an offset to a score that cannot have it yet, such as the one that systemd gives a new service.
func withOffset(score, offset int) int {
	if score < offset {
		return score + offset
	}
	return score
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

// raise gives processes other than init the offset, and at least a score above it.
func (c Container) raise(pids []int, least int) error {
	offset := c.offset()
	pids = slices.DeleteFunc(slices.Clone(pids), func(pid int) bool { return pid == c.Init })
	return c.change(pids, func(score int) int { return max(withOffset(score, offset), least+offset) })
}

// change replaces the scores of processes. It skips those that exit meanwhile.
func (c Container) change(pids []int, replace func(score int) int) error {
	const kernelMax = 1000
	next := func(pid int) (score int, differs bool) {
		old, ok := scoreOf(pid)
		score = min(replace(old), kernelMax)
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
