package reconcile

import (
	"context"
	"fmt"
	"sync"
	"time"

	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/cluster"
)

// maxBackoff, in units of the first delay, is the longest delay. A run of that length resets the back-off.
const maxBackoff = 60

// backoff is the part of the applied state that the restart policy needs. Its times are values of uptime, so they
// survive an agent restart and do not depend on the wall clock. A requested start begins with a new one.
type backoff struct {
	Started time.Duration `json:"started,omitempty"` // of the current run
	Delay   time.Duration `json:"delay,omitempty"`   // after the last exit; 0: there was none
	Due     time.Duration `json:"due,omitempty"`     // when the delay ends; 0: the current run has not ended
	Clean   bool          `json:"clean,omitempty"`   // the run ended without a failure
}

// ended returns the back-off after the current run has ended at now. first is the shortest delay.
func (b backoff) ended(now, first time.Duration, clean bool) backoff {
	if now-b.Started >= maxBackoff*first {
		b.Delay = 0
	}
	b.Delay = min(max(2*b.Delay, first), maxBackoff*first)
	b.Due, b.Clean = now+b.Delay, clean
	return b
}

// backoffAfterStart returns the back-off for a start that ended at now with the outcome done. A restart by policy keeps
// the delay, and is retried if it fails. Any other start begins anew.
func backoffAfterStart(before, done appliedState, now, first time.Duration) backoff {
	b := backoff{Started: now}
	if before.Backoff.Due == 0 || before.Generation != done.Generation || before.Epoch != done.Epoch {
		return b
	}
	if b.Delay = before.Backoff.Delay; done.Failed != "" && done.Fault == "" {
		return b.ended(now, first, false)
	}
	return b
}

// restarting reports whether the restart policy is at work on a container, or a start awaits its report. The reconciler
// must then not wait for a leader for long, because that would hold up a LeaderlessRestart.
func (a appliedState) restarting() bool { return a.Backoff.Delay != 0 || a.Unreported.Pending }

// afterExit decides for a container that should run and whose run has ended. It reads the policy each time, so a change
// applies also during the delay.
func afterExit(c *cluster.Container, l observedState) action {
	b, why := l.Applied.Backoff, l.Applied.Failed
	switch {
	case !c.Restart.Restarts(b.Clean) && b.Clean:
		return action{Do: doHalt, State: cluster.Stopped, Detail: why}
	case !c.Restart.Restarts(b.Clean):
		return report(c, cluster.Failed, why)
	case l.Uptime >= b.Due:
		return action{Do: doStart, Detail: "restarted by its restart policy: " + why}
	}
	a := report(c, cluster.Failed, fmt.Sprintf("restarting after a back-off of %s: %s", b.Delay, why))
	a.Wake = b.Due
	return a
}

// resume decides for a container that should run and has memory on disk. A failed resume keeps the memory, and is retried
// after a back-off regardless of the restart policy.
func resume(c *cluster.Container, l observedState) action {
	if !l.Applied.current(c) || l.Uptime >= l.Applied.Backoff.Due {
		return action{Do: doStart}
	}
	a := report(c, cluster.Failed, l.Applied.Failed)
	a.Wake = l.Applied.Backoff.Due
	return a
}

// uptime returns the time since the host booted.
func uptime() time.Duration {
	var now unix.Timespec
	_ = unix.ClockGettime(unix.CLOCK_MONOTONIC, &now) // never fails for this clock
	return time.Duration(now.Nano())
}

// alarms enqueues containers when their delay ends.
type alarms struct {
	spawn   func(func(context.Context) error)
	enqueue func(id int)
	pending sync.Map // CTID -> time.Duration, the uptime of its latest alarm
}

// set enqueues a container at an uptime, instead of at any that was set before.
func (as *alarms) set(id int, at time.Duration) {
	if was, _ := as.pending.Swap(id, at); was == at {
		return
	}
	as.spawn(func(ctx context.Context) error {
		select {
		case <-ctx.Done():
		case <-time.After(at - uptime()):
			if as.pending.CompareAndDelete(id, at) {
				as.enqueue(id)
			}
		}
		return nil
	})
}
