// Package descriptors keeps state of open descriptors that CRIU's images omit: wall-clock timers, pressure triggers,
// and the names of journald's streams. They share one pass over all descriptors and one file.
//
// The one rule for callers: the processes must not run during Save or Restore.
package descriptors

import (
	"fmt"
	"slices"

	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime/checkpoint"
	"github.com/vzcluster/vzcluster/runtime/checkpoint/keep/timers"
	"github.com/vzcluster/vzcluster/runtime/sys/proc"
)

// fdStateImage is our image of descriptor state.
var fdStateImage = checkpoint.File[fdState]{
	Name:     "vz-fdstate.img",
	Limit:    16 << 20,
	Mode:     0o644,
	Encoding: checkpoint.JSON[fdState](),
}

// maxFDStates is the upper bound of the recorded descriptors. Further ones are restored without our corrections.
const maxFDStates = 1 << 16

// fdState is the state of open files that CRIU's images omit or get wrong.
type fdState struct {
	Timers   []timers.Absolute
	Triggers []psiTrigger
	Streams  []journalStream
}

func (o *fdState) empty() bool { return len(o.Timers)+len(o.Triggers)+len(o.Streams) == 0 }

// Save writes fdStateImage. It also makes the kernel update expired timers, so that CRIU sees their tick count
// and next expiry. The processes must be frozen.
func Save(pids []int, images string) error {
	var all fdState
	for _, pid := range pids {
		all.add(pid)
	}
	if all.empty() {
		return nil
	}
	if err := fdStateImage.Write(images, all); err != nil {
		return fmt.Errorf("failed to record the container's timers: %w", err)
	}
	return nil
}

// add adds the descriptors of a process.
func (o *fdState) add(pid int) {
	journal := isJournal(pid)
	var fds []proc.Descriptor
	_ = proc.EachDescriptor(pid, func(d proc.Descriptor) error { // it may have exited
		isStream := journal && d.IsSocket()
		hasState := isStream || d.Target == timers.Link || isPressure(d.Target)
		if hasState && len(o.Timers)+len(o.Triggers)+len(o.Streams)+len(fds) < maxFDStates {
			fds = append(fds, d)
		}
		return nil
	})
	process := -1
	for _, f := range fds {
		fd := f.FD
		target := f.Target
		if f.IsSocket() {
			o.Streams = append(o.Streams, journalStream{proc.Status(pid).OuterPID(), fd, streamName(pid, fd)})
			continue
		}
		if target != timers.Link {
			o.Triggers = append(o.Triggers, psiTrigger{PID: proc.Status(pid).OuterPID(), FD: fd})
			continue
		}
		if process < 0 {
			var err error
			if process, err = unix.PidfdOpen(pid, 0); err != nil {
				return // it has exited
			}
			defer unix.Close(process)
		}
		if m, ok := timers.Refresh(process, fd); ok {
			m.PID = proc.Status(pid).OuterPID()
			// systemd would draw the RandomizedDelaySec of each timer again, and its timers need no correction.
			m.ExpiresAtResume = m.WatchesClock() && proc.Name(pid) != "systemd"
			o.Timers = append(o.Timers, m)
		}
	}
}

// Restore applies fdStateImage to restored processes that do not run yet. It skips descriptors that are not
// of the recorded kind.
func Restore(pids []int, images string) error {
	all, err := fdStateImage.Read(images)
	if err != nil {
		return fmt.Errorf("failed to read the container's timers: %w", err)
	}
	if all.empty() {
		return nil
	}
	of := map[int][]func(process int){}
	suspended, err := checkpoint.SuspendedAt.Read(images)
	if err != nil {
		return err
	}
	for _, m := range all.Timers {
		if m.ExpiresAtResume && !suspended.IsZero() {
			m.Due = 0
			m.Every = 0
		}
		of[m.PID] = append(of[m.PID], m.Set)
	}
	for _, t := range all.Triggers {
		of[t.PID] = append(of[t.PID], t.set)
	}
	for _, pid := range pids {
		inside := proc.Status(pid).OuterPID()
		if its := slices.DeleteFunc(slices.Clone(all.Streams),
			func(s journalStream) bool { return s.PID != inside }); len(its) > 0 {
			renameStreams(pid, its)
		}
		some := of[inside]
		if len(some) == 0 {
			continue
		}
		process, err := unix.PidfdOpen(pid, 0)
		if err != nil {
			return fmt.Errorf("failed to set the timers of process %s: %w", proc.Guest(pid), err)
		}
		for _, set := range some {
			set(process)
		}
		unix.Close(process)
	}
	return nil
}
