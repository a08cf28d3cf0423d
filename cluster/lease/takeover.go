package lease

import (
	"fmt"
	"time"

	"github.com/vzcluster/vzcluster/cluster"
)

// Copy is what a standby's host knows about its complete copy. The times are readings of that host's wall clock.
type Copy struct {
	SyncedAt time.Time       // the instant that it shows
	HeardAt  time.Time       // when the owner last asked for a lease, as far as known
	Version  cluster.Version // of the layer
	Final    bool            // the disks were not in use at the last sync
	// Recovered means that the last sync was before a recovery of the cluster, which may have lost the owner's reports.
	Recovered bool
	Shared    bool // the disks lie in shared storage pools, so there is no copy that could lag
	Altered   bool // another program has written to its images since the last sync, or has restored older ones
}

// Assess decides whether a copy is new enough to replace the owner's. Synced means that the owner has yielded after a
// last sync. Assess returns an upper bound for the time whose writes the copy lacks, and why it must not take over, or
// "".
func Assess(
	c *cluster.Container, cp Copy, synced bool, now time.Time, d Duration,
) (loss time.Duration, refusal string) {
	h := c.HA
	// The container may have written until its last lease expired.
	end := h.Failover.Started
	if cp.HeardAt.After(end) {
		end = cp.HeardAt
	}
	loss = max(0, min(now.Sub(cp.SyncedAt), end.Add(d.Grant()).Sub(cp.SyncedAt)))

	atRest := c.State == cluster.Stopped || c.State == cluster.Suspended
	idle := cp.Final && atRest
	switch {
	case cp.Altered:
		refusal = fmt.Sprintf("the copy on %s was changed by another program, or restored from a backup, so it may be "+
			"old or damaged", h.Standby)
	case synced, cp.Shared:
		return 0, ""
	case cp.Version.Compare(h.Synced.At(0)) == cluster.Older:
		refusal = fmt.Sprintf(
			"the copy on %s is older than a sync that it has confirmed, as after a restore from a backup", h.Standby,
		)
	case cp.Recovered:
		if h.Stale || loss > c.MaxLag()+d.Grant() {
			refusal = fmt.Sprintf("the cluster was recovered, and the standby on %s may lack up to %s of writes",
				h.Standby, cluster.Seconds(loss))
		}
	case c.DiskFault != nil:
		loss = min(loss, time.Duration(c.DiskFault.LagMS)*time.Millisecond)
		if h.Stale {
			refusal = tooFarBehind(c, loss)
		}
	case h.Stale, !idle && cp.HeardAt.Sub(cp.SyncedAt) > c.MaxLag():
		refusal = tooFarBehind(c, loss)
	case idle && !h.Lagging:
		return 0, ""
	default:
		return min(loss, c.MaxLag()+d.Grant()), ""
	}

	if h.Failover.AcceptLoss {
		return loss, ""
	}
	if refusal != "" {
		refusal += "; 'vzcluster failover --force " + c.Key() + "' accepts that loss"
	}
	return loss, refusal
}

func tooFarBehind(c *cluster.Container, loss time.Duration) string {
	return fmt.Sprintf("the standby on %s lacks up to %s of writes, more than the maximum lag of %s", c.HA.Standby,
		cluster.Seconds(loss), c.MaxLag())
}
