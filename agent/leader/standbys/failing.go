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

// avoidFactor times the patience is how long a container avoids a host on which its syncs have failed. Without that,
// two bad hosts would take turns.
const avoidFactor = 20

// update asks the owners of the containers whose standby is not current. Patience is how long syncs may fail.
func (f *failures) update(
	ctx context.Context, as *Assigner, all []*cluster.Container, patience time.Duration, now time.Time,
) {
	if now.Sub(f.asked) < patience/10 {
		return
	}
	owners := map[string]bool{}
	for _, c := range all {
		if behind(c) {
			owners[c.Host] = true
		}
	}
	f.asked, f.reports = now, as.ask(ctx, owners)
	maps.DeleteFunc(f.since, func(_ failedStandby, at time.Time) bool { return now.Sub(at) > avoidFactor*patience })
}

func behind(c *cluster.Container) bool { return c.HA.Standby != "" && (c.HA.Lagging || !c.HA.Ready) }

// why returns the last error of a standby whose syncs have failed for the patience, or "".
func (f *failures) why(c *cluster.Container, patience time.Duration) string {
	for _, r := range f.reports[c.ID] {
		if behind(c) && r.Host == c.Host && r.Serial == c.HA.Serial && r.FailingMS >= patience.Milliseconds() {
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
