package standbys

import (
	"context"
	"maps"
	"time"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/cluster"
)

// failures finds the standbys whose syncs keep failing, although their hosts look healthy.
type failures struct {
	asked   time.Time
	reports map[int][]api.Replication
	since   map[failedStandby]time.Time // when each was replaced
}

type failedStandby struct {
	container int
	host      string
}

// avoidFactor times the grace period is how long a container avoids a host on which its syncs have failed. Without
// that, two bad hosts would take turns.
const avoidFactor = 20

// update asks the owners of the containers whose standby is not current. Syncs may fail for gracePeriod.
func (f *failures) update(
	ctx context.Context, as *Assigner, all []*cluster.Container, gracePeriod time.Duration, now time.Time,
) {
	if now.Sub(f.asked) < gracePeriod/10 {
		return
	}
	owners := map[string]bool{}
	for _, c := range all {
		if behind(c) {
			owners[c.Host] = true
		}
	}
	f.asked = now
	f.reports = as.ask(ctx, owners)
	maps.DeleteFunc(f.since, func(_ failedStandby, at time.Time) bool { return now.Sub(at) > avoidFactor*gracePeriod })
}

func behind(c *cluster.Container) bool {
	current := c.HA.Ready && !c.HA.Lagging
	return c.HA.Standby != "" && !current
}

// why returns the last error of a standby whose syncs have failed for the grace period, or "".
func (f *failures) why(c *cluster.Container, gracePeriod time.Duration) string {
	for _, r := range f.reports[c.ID] {
		ofThisStandby := r.Host == c.Host && r.Serial == c.HA.Serial
		if behind(c) && ofThisStandby && r.FailingMS >= gracePeriod.Milliseconds() {
			return r.Error
		}
	}
	return ""
}

// replaced notes that the standby of c was replaced because of its failures.
func (f *failures) replaced(c *cluster.Container, now time.Time) {
	if f.since == nil {
		f.since = map[failedStandby]time.Time{}
	}
	f.since[failedStandby{c.ID, c.HA.Standby}] = now
}

// avoids reports whether the syncs of c have recently failed on a host.
func (f *failures) avoids(c *cluster.Container, host string) bool {
	_, failed := f.since[failedStandby{c.ID, host}]
	return failed
}
