package reconcile

import (
	"cmp"
	"context"
	"time"

	"github.com/vzcluster/vzcluster/agent/worker/applied"
	"github.com/vzcluster/vzcluster/agent/worker/lock"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/cluster/state"
	"github.com/vzcluster/vzcluster/runtime/sys/wait"
)

// LeaderlessRestart applies the restart policy while there is no leader. It needs the same evidence as a start at boot.
type LeaderlessRestart struct{ Boot *LeaderlessBoot }

// Run restarts containers whenever there has been no leader for Timing.Quorum, until ctx ends. It polls, because the
// reconciler of an agent that has never reached a leader watches no container.
func (lr LeaderlessRestart) Run(ctx context.Context) error {
	rc := lr.Boot.rc
	for since := time.Now(); wait.Sleep(ctx, wait.Aligned(10*rc.Timing.Retry)) == nil; {
		if !lr.Boot.leaderless() {
			since = time.Now()
		}
		if time.Since(since) < rc.Timing.Quorum {
			continue
		}
		s := rc.Store.State()
		for _, c := range s.On(rc.Host) {
			if c.Desired == cluster.WantRunning && rc.Applied.Current(c) {
				rc.asStep(c.ID, func() { lr.Boot.note(c, lr.restart(ctx, s, c)) })
			}
		}
	}
	return nil
}

// restart takes the steps that the reconciler would take after an exit, without their reports.
func (lr LeaderlessRestart) restart(ctx context.Context, s *state.State, c *cluster.Container) error {
	rc := lr.Boot.rc
	if status, err := rc.Inspector.Status(c.ID); err != nil || status.Running || rc.Locks.ShuttingDown() {
		return err
	}
	l, err := rc.observe(s, c.ID)
	if err != nil || l.Memory != "" {
		return err
	}
	how := l.Applied.Unreported
	l.Applied.Unreported = applied.Unreported{}
	l.BootPending = false
	switch a := decide(rc.Host, c, l); {
	case a.Do == doHandleExit:
		if err := rc.Locks.Revoke(ctx, c.ID, lock.Root|lock.Disks); err != nil {
			return err
		}
		return rc.handleExit(ctx, c)
	case a.Do == doStart && l.Applied.Backoff.Due != 0:
		e := evidence{known: s}
		if err := lr.Boot.gather(ctx, &e); err != nil || !lr.Boot.leaderless() {
			return err
		}
		if how.Fault != "" && a.Detail != "" { // a reboot has no detail, and does not count
			how.Earlier++
		}
		how.Pending = true
		how.Fault = cmp.Or(a.Detail, how.Fault)
		lr.Boot.begin()
		return lr.Boot.launchIfSafe(ctx, e, c, l, how)
	}
	return nil
}
