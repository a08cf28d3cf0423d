package migrator

import (
	"context"
	"log/slog"
	"math/rand/v2"
	"time"

	"github.com/vzcluster/vzcluster/agent/config"
	"github.com/vzcluster/vzcluster/agent/store"
	"github.com/vzcluster/vzcluster/agent/worker"
	"github.com/vzcluster/vzcluster/agent/worker/lock"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/cluster/state"
	"github.com/vzcluster/vzcluster/runtime/sys/stall"
	"github.com/vzcluster/vzcluster/runtime/sys/wait"
)

// PreflightChecker records in the replicated state what blocks live migration of this host's running containers, so
// that plans know in advance. It checks about every Timing.Survey, and soon after a container changes. It reports only
// changes, and a new blocker only when seen twice, so that short exec commands are ignored.
type PreflightChecker struct {
	Store     *store.Store
	Execer    worker.Execer
	Stats     worker.Stats
	Timing    config.Timing
	Log       *slog.Logger
	Host      *Host
	Preflight Preflight
	Kernel    *KernelReporter

	states map[int]*checked
	loop   stall.Loop
}

// Run checks due containers until ctx is done. Each pass visits every container, so passes are minInterval apart.
func (pc *PreflightChecker) Run(ctx context.Context) error {
	defer pc.loop.Wait()
	for {
		changed := pc.Store.Changed()
		next := time.NewTimer(pc.checkDue(ctx))
		pc.Kernel.report(ctx, pc.kernelNeeds())
		select {
		case <-ctx.Done():
		case <-changed:
		case <-next.C:
		case id := <-pc.Host.Recheck:
			for ; id != 0; id = pc.nextUrgent() {
				if l := pc.states[id]; l != nil {
					l.urgent = true
				}
			}
		}
		next.Stop()
		if wait.Sleep(ctx, pc.minInterval()) != nil {
			return nil
		}
	}
}

// checkSoon schedules an early check after a failed migration or a user's query. Starts and incoming migrations need no
// call, because they show in the replicated state.
func (mh *Host) checkSoon(id int) {
	select {
	case mh.Recheck <- id:
	default:
	}
}

// checkDue checks the containers that are due and returns the time until the next pass. A newly started or migrated
// container is due at once; unchanged ones are batched.
func (pc *PreflightChecker) checkDue(ctx context.Context) time.Duration {
	start := time.Now()
	next := start.Add(pc.confirmDelay())
	eligible := make(map[int]*checked, len(pc.states))
	for _, c := range pc.Store.State().On(pc.Host.Config.Name) {
		if c.State != cluster.Running || c.Operation != "" {
			continue
		}
		l := pc.states[c.ID]
		if l == nil {
			l = &checked{}
			if c.Sleep.Wakes > 0 { // it was checked before it slept, and a client is waiting
				l.due = next
			}
		}
		eligible[c.ID] = l
		if l.urgent && !l.slow.Running() {
			l.urgent = false
			l.due = start
			l.last = time.Time{}
		}
		if !start.Before(l.due) { // also while a slow check runs
			pc.poll(ctx, c, l)
		}
		if l.urgent {
			next = start
		}
		if l.last.IsZero() || l.slow.Running() {
			next = earlier(next, l.due)
		}
	}
	pc.states = eligible
	return time.Until(next)
}

// poll begins the check of a container, or takes its result. A slow check does not delay the other containers.
func (pc *PreflightChecker) poll(ctx context.Context, c *cluster.Container, l *checked) {
	updated := l.checkState
	result, done := l.slow.Poll(&pc.loop, func() checkState {
		began := time.Now()
		delay := pc.check(ctx, c, &updated)
		updated.due = time.Now().Add(max(delay, stall.Pause(time.Since(began))))
		return updated
	})
	if done {
		l.checkState = result
	}
}

// check scans one container and returns the delay until its next check, with jitter to spread the load.
func (pc *PreflightChecker) check(ctx context.Context, c *cluster.Container, l *checkState) time.Duration {
	delay := pc.Timing.Survey/2 + rand.N(pc.Timing.Survey)
	if pc.Host.Locks.Held(c.ID, lock.Migration) { // a migration is still cleaning up
		return pc.confirmDelay()
	}
	if err := pc.Execer.EndAbandoned(ctx, c.ID); err != nil {
		pc.Log.Warn("failed to stop abandoned exec sessions", "container", c.ID, "error", err)
	}
	cpu, err := pc.Stats.CPUTime(c.ID)
	idle := err == nil && cpu == l.cpu
	if idle && l.unconfirmed == nil && time.Since(l.last) < idleChecks*pc.Timing.Survey {
		return delay
	}
	l.cpu = cpu
	l.last = time.Time{}
	found, err := pc.Preflight.Check(ctx, c.ID, "")
	if err != nil {
		pc.Log.Debug("preflight check failed", "container", c.ID, "error", err)
		return pc.confirmDelay()
	}
	l.kernelNeeds = &found.KernelNeeds
	now := cluster.NewPreflightResult(found.Blockers)
	known := cluster.PreflightResult{}
	if c.Preflight != nil {
		known = *c.Preflight
		if now.Same(known) {
			l.unconfirmed = nil
			l.last = time.Now()
			return delay
		}
	}
	confirmed := l.unconfirmed != nil && now.SubsetOf(*l.unconfirmed)
	if !now.SubsetOf(known) && !confirmed {
		l.unconfirmed = &now
		return pc.confirmDelay()
	}
	ctx, cancel := context.WithTimeout(ctx, store.ReadTimeout)
	defer cancel()
	if _, err = pc.Store.Commit(ctx,
		state.ReportPreflight{ID: c.ID, Host: c.Host, Generation: c.Generation, Result: now}); err != nil {
		return pc.confirmDelay() // it may have migrated, or there is no leader
	}
	l.unconfirmed = nil
	l.last = time.Now()
	return delay
}

// kernelNeeds returns the kernel features that the running containers used at their last scans, by CTID.
func (pc *PreflightChecker) kernelNeeds() map[int]cluster.KernelFeatures {
	needs := map[int]cluster.KernelFeatures{}
	for id, l := range pc.states {
		if l.kernelNeeds != nil {
			needs[id] = *l.kernelNeeds
		}
	}
	return needs
}

// confirmDelay is the time until a new blocker is checked again.
func (pc *PreflightChecker) confirmDelay() time.Duration {
	return min(pc.Timing.Survey/12, 2500*time.Millisecond)
}

func (pc *PreflightChecker) minInterval() time.Duration {
	return min(pc.Timing.Survey/60, 500*time.Millisecond)
}

// nextUrgent returns the next queued CTID, or 0.
func (pc *PreflightChecker) nextUrgent() int {
	select {
	case id := <-pc.Host.Recheck:
		return id
	default:
		return 0
	}
}

// checked is a container of the PreflightChecker.
type checked struct {
	checkState
	slow   stall.Check[checkState]
	urgent bool // another check is due after the one that may be running
}

// checkState holds the results of a container's previous checks.
type checkState struct {
	due         time.Time
	kernelNeeds *cluster.KernelFeatures  // nil before the first scan
	unconfirmed *cluster.PreflightResult // found once, not yet confirmed
	cpu         int64                    // CPU time at the last full scan
	last        time.Time                // time of that scan; zero if the container changed since
}

// idleChecks is the number of intervals for which an idle container is assumed unchanged. Scanning a thousand idle
// containers every time would use a fifth of a core.
const idleChecks = 10

func earlier(a, b time.Time) time.Time {
	if a.Before(b) {
		return a
	}
	return b
}
