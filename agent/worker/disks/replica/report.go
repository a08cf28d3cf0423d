package replica

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/vzcluster/vzcluster/agent/ownership"
	"github.com/vzcluster/vzcluster/agent/peer"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/cluster/state"
)

const (
	// calmTime is how long the lag must stay within the RPO, at least, before that is reported. It limits how often a
	// container whose lag is close to the RPO writes to the raft log.
	calmTime      = 10 * time.Second
	reportTimeout = 10 * time.Second
	reportRetry   = 500 * time.Millisecond
)

// report tells the cluster when the standby becomes ready, and when its lag exceeds the RPO or has recovered.
func (l *link) report() {
	var lastLate time.Time
	maxLag := lagReporter{link: l}
	for l.ctx.Err() == nil {
		c := l.container.Load()
		p, _ := l.progress.get()
		rpo := c.RPO()
		lag := time.Since(p.syncedAt)
		why := p.lagReason(rpo, lag)
		wait := rpo - lag + time.Millisecond
		if why != "" {
			lastLate = time.Now()
			wait = max(rpo, calmTime)
		}

		caughtUp := p.usable && time.Since(lastLate) >= max(calmTime, 2*rpo)
		stillLagging := c.HA.Lagging && !caughtUp
		lagging := why != "" || stillLagging
		lagChanged := c.HA.Ready && lagging != c.HA.Lagging
		// A migration that takes the copy ends the session.
		becameReady := !c.HA.Leased() && p.usable && p.syncs > 0 && p.problem == ""
		if lagChanged || becameReady {
			if err := l.commitReport(c, c.HA.Ready && lagging,
				why); err != nil && l.ctx.Err() == nil && !errors.Is(err, cluster.ErrStale) {
				l.Log.Warn("failed to report the state of a standby", "container", l.id, "standby", l.standby,
					"error", err)
			}
			wait = reportRetry
		}
		_ = l.wakeReporter.Sleep(l.ctx, min(wait, maxLag.report(c, p)))
	}
}

// lagReporter keeps cluster.HA.Stale and cluster.HA.Synced up to date. They must be committed before a failure, because
// afterwards the owner cannot be asked.
type lagReporter struct {
	*link
	versionAt time.Time // when a version was last reported
}

// report commits what has changed, and returns the time until that may be necessary again.
func (r *lagReporter) report(c *cluster.Container, p progress) time.Duration {
	left := c.MaxLag() - r.unsynced(p)
	stale := left < 0
	switch {
	case !c.HA.Leased():
		return time.Hour
	case p.unusable != nil && c.State != cluster.Running: // nothing is written here
		stale = c.HA.Stale && !errors.As(p.unusable, new(*ownership.OutdatedError))
	case !p.answered && p.failures == 0: // the standby is about to tell its lag
		overdue := stale && time.Since(p.syncedAt) > peer.DialTimeout
		stale = c.HA.Stale || overdue
		left = min(max(left, reportRetry),
			c.RPO())
	}
	wait := time.Hour
	if left > 0 {
		wait = left + time.Millisecond
	}
	command := state.ReportLag{
		ID: r.id, Host: r.Host, Generation: r.Generation, Serial: r.Serial, Layout: r.Layout, Stale: stale,
	}
	if p.confirmed != "" && p.confirmed != c.HA.Synced {
		due := c.MaxLag()/2 - time.Since(r.versionAt) // a busy container has a new version with every sync
		if due > 0 {
			wait = min(wait, due)
		} else {
			command.Synced = p.confirmed
		}
	}
	staleAfterFault := stale && c.DiskFault != nil
	reportsStaleness := stale != c.HA.Stale && !staleAfterFault
	if command.Synced == "" && !reportsStaleness {
		return wait
	}
	ctx, cancel := context.WithTimeout(r.ctx, reportTimeout)
	defer cancel()
	_, err := r.Store.Commit(ctx, command)
	if err == nil && command.Synced != "" {
		r.versionAt = time.Now()
	}
	if err != nil && r.ctx.Err() == nil && !errors.Is(err, cluster.ErrStale) {
		r.Log.Warn("failed to report the lag of a standby", "container", r.id, "standby", r.standby, "error", err)
	}
	return reportRetry
}

// lagReason returns why the standby does not meet the RPO, or "" if it does.
func (p progress) lagReason(rpo, lag time.Duration) string {
	switch {
	case p.lost && p.problem == "":
		return "the standby has lost its copy and is getting a new one"
	case p.lost:
		return "the standby has lost its copy: " + p.problem
	case lag > rpo:
		return fmt.Sprintf("the lag exceeds the RPO of %s: %s", rpo, cmp.Or(p.problem, "a sync is taking longer"))
	}
	return ""
}

func (l *link) commitReport(c *cluster.Container, lagging bool, why string) error {
	if !c.HA.Ready { // the container must run under a lease before its standby may take over
		if err := l.Leases.Admit(l.ctx, c); err != nil {
			return err
		}
	}
	ctx, cancel := context.WithTimeout(l.ctx, reportTimeout)
	defer cancel()
	_, err := l.Store.Commit(ctx, state.ReportStandby{
		ID: l.id, Host: l.Host, Generation: l.Generation, Serial: l.Serial, Layout: l.Layout,
		Lagging: lagging, Why: why, At: time.Now().UTC(),
	})
	return err
}
