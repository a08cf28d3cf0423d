package reconcile

import (
	"context"
	"fmt"
	"time"

	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/agent/worker/applied"
	"github.com/vzcluster/vzcluster/cluster"
)

// backoffAfterStart returns the back-off for a start that ended at now with the outcome done. A restart by policy or
// after a reboot keeps the delay, and is retried if it fails. Any other start begins anew.
func backoffAfterStart(before, done applied.State, now, first time.Duration) applied.Backoff {
	b := applied.Backoff{Started: now}
	if before.Backoff.Due == 0 || before.Generation != done.Generation || before.Epoch != done.Epoch {
		return b
	}
	b.Delay = before.Backoff.Delay
	b.Reboots = before.Backoff.Reboots
	if done.Failed != "" && done.Fault == "" {
		return b.Ended(now, first, false)
	}
	return b
}

// afterExit decides for a container that should run and whose run has ended. It reads the policy each time, so a change
// applies also during the delay.
func afterExit(c *cluster.Container, l observedState) action {
	b := l.Applied.Backoff
	why := l.Applied.Failed
	removes := c.Remove && l.Applied.Exited // and not only failed to start
	runsOnce := removes && c.Restart == ""
	ends := !b.Reboot && (runsOnce || !c.Restart.Restarts(b.Clean))
	switch {
	case ends && removes:
		return action{Do: doHalt, State: cluster.Stopped, Detail: why, Ended: true}
	case ends && b.Clean:
		return action{Do: doHalt, State: cluster.Stopped, Detail: why}
	case ends:
		return report(c, cluster.Failed, why)
	case l.Uptime >= b.Due && b.Reboot:
		return action{Do: doStart}
	case l.Uptime >= b.Due:
		return action{Do: doStart, Detail: "restarted by its restart policy: " + why}
	}
	a := report(c, cluster.Failed, fmt.Sprintf("restarting after a back-off of %s: %s", b.Delay, why))
	a.Wake = b.Due
	return a
}

// resume decides for a container that should run and has memory on disk. A failed resume keeps the memory, and is
// retried after a back-off regardless of the restart policy.
func resume(c *cluster.Container, l observedState) action {
	if !l.Applied.Current(c) || l.Uptime >= l.Applied.Backoff.Due {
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

// setAlarm enqueues a container at an uptime, instead of at any that was set before.
func (rc *Reconciler) setAlarm(id int, at time.Duration) {
	if was, _ := rc.alarms.Swap(id, at); was == at {
		return
	}
	rc.Go(func(ctx context.Context) error {
		select {
		case <-ctx.Done():
		case <-time.After(at - uptime()):
			if rc.alarms.CompareAndDelete(id, at) {
				rc.Enqueue(id)
			}
		}
		return nil
	})
}
