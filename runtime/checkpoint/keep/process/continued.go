package process

import (
	"fmt"
	"slices"
	"strconv"
	"time"

	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime/sys/proc"
	"github.com/vzcluster/vzcluster/runtime/sys/ptrace"
)

// restoreContinued lets wait with WCONTINUED report the processes again that it had yet to report. The only way is to
// stop and continue them. It must come before any call in a process, because a tracer would see the stop.
func restoreContinued(in *inventory, rs *remotes, s *state) error {
	type signal struct {
		to     *task
		number unix.Signal
	}
	var extra []signal // that this causes, and that the process did not have
	for _, p := range s.Processes {
		if !p.Continued {
			continue
		}
		t := rs.byInner[p.PID]
		parent, _ := strconv.Atoi(t.status.Word("PPid"))
		stops := []unix.Signal{unix.SIGTSTP, unix.SIGTTIN, unix.SIGTTOU}
		if in.byPID[parent] == nil || slices.ContainsFunc(stops, t.hadPending) {
			continue // SIGCONT would discard those signals
		}
		err := t.signalUntil(unix.SIGSTOP, "T")
		if err == nil {
			err = t.signalUntil(unix.SIGCONT, "S")
		}
		if err != nil {
			return fmt.Errorf("failed to stop and continue process %d: %w", p.PID, err)
		}
		extra = append(extra, signal{t, unix.SIGCONT}, signal{in.byPID[parent], unix.SIGCHLD})
	}
	for _, e := range extra {
		if e.to.hadPending(e.number) {
			continue
		}
		r, err := rs.of(e.to)
		if err == nil {
			setAndTimeout := [3]uint64{1 << (e.number - 1)}
			err = r.callWith(ptrace.Bytes(&setAndTimeout), unix.SYS_RT_SIGTIMEDWAIT, r.Scratch(), 0, r.Scratch()+8, 8)
		}
		if err != nil && err != unix.EAGAIN {
			return fmt.Errorf("failed to take %s from process %d: %w", unix.SignalName(e.number), e.to.inner, err)
		}
	}
	return nil
}

// hadPending reports whether a signal was pending when the task was opened.
func (t *task) hadPending(signal unix.Signal) bool {
	shared, _ := strconv.ParseUint(t.status.Word("ShdPnd"), 16, 64)
	own, _ := strconv.ParseUint(t.status.Word("SigPnd"), 16, 64)
	return (shared|own)>>(signal-1)&1 != 0
}

// signalUntil sends a signal and waits until all threads are in a state of /proc/PID/status.
func (t *task) signalUntil(signal unix.Signal, state string) error {
	tids, err := proc.Threads(t.pid)
	if err == nil {
		err = unix.PidfdSendSignal(t.pidfd, signal, nil, 0)
	}
	for end := time.Now().Add(ioTimeout); err == nil && len(tids) > 0; {
		var status proc.Fields
		status, err = proc.ReadStatus(tids[0])
		if status.Word("State") == state {
			tids = tids[1:]
			continue
		}

		time.Sleep(100 * time.Microsecond)
		if time.Now().After(end) {
			return unix.ETIMEDOUT
		}
	}
	return err
}
