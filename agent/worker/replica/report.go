package replica

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/vzcluster/vzcluster/cluster"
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
	for l.ctx.Err() == nil {
		c := l.container.Load()
		p, _ := l.progress.get()
		rpo, lag := c.HA.RPO(), time.Since(p.syncedAt)
		why, wait := p.lagReason(rpo, lag), rpo-lag+time.Millisecond
		if why != "" {
			lastLate, wait = time.Now(), max(rpo, calmTime)
		}
		lagging := why != "" || c.HA.Lagging && (!p.usable || time.Since(lastLate) < max(calmTime, 2*rpo))
		if c.HA.Ready && lagging != c.HA.Lagging || !c.HA.Leased() && p.usable && p.syncs > 0 {
			if err := l.commitReport(c, c.HA.Ready && lagging, why); err != nil && l.ctx.Err() == nil && !errors.Is(err, cluster.ErrStale) {
				l.Log.Warn("failed to report the state of a standby", "container", l.id, "standby", l.standby, "error", err)
			}
			wait = reportRetry
		}
		l.wakeReporter.wait(l.ctx, wait)
	}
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
	if !c.HA.Ready && l.Arm != nil {
		if err := l.Arm(l.ctx, c); err != nil {
			return err
		}
	}
	ctx, cancel := context.WithTimeout(l.ctx, reportTimeout)
	defer cancel()
	_, err := l.Store.Commit(ctx, cluster.ReportStandby{
		ID: l.id, Host: l.Host, Generation: l.Generation, Serial: l.Serial, Layout: l.Layout,
		Lagging: lagging, Why: why, At: time.Now().UTC(),
	})
	return err
}
