package lease

import (
	"strings"
	"testing"
	"time"

	"github.com/vzcluster/vzcluster/cluster"
)

func TestAssess(t *testing.T) {
	const s = time.Second
	missed := time.Unix(1e6, 0) // when the failover began
	version := cluster.Version("").Branch(1).Next()
	for name, tc := range map[string]struct {
		change  func(*cluster.Container, *Copy)
		synced  bool
		loss    time.Duration
		refusal string
	}{
		"current": {func(*cluster.Container, *Copy) {}, false, 10 * s, ""},
		"all hosts were off for an hour": {func(_ *cluster.Container, cp *Copy) {
			cp.SyncedAt, cp.HeardAt = missed.Add(-time.Hour), missed.Add(-time.Hour)
		}, false, 37 * s, ""},
		"reported as stale": {
			func(c *cluster.Container, _ *Copy) { c.HA.Stale = true }, false, 10 * s, "maximum lag of 30s",
		},
		"stale, with a last sync": {func(c *cluster.Container, _ *Copy) { c.HA.Stale = true }, true, 0, ""},
		"stale, and accepted": {
			func(c *cluster.Container, _ *Copy) { c.HA.Stale, c.HA.Failover.AcceptLoss = true, true }, false,
			10 * s, "",
		},
		"stale without a quorum": {
			func(_ *cluster.Container, cp *Copy) { cp.SyncedAt = missed.Add(-40 * s) }, false, 47 * s, "up to 47s",
		},
		"within a larger maximum": {
			func(c *cluster.Container, cp *Copy) { c.MaxLagMS, cp.SyncedAt = 60_000, missed.Add(-40*s) }, false,
			47 * s, "",
		},
		"restored from a backup": {
			func(c *cluster.Container, _ *Copy) { c.HA.Synced = cluster.Tips(version.Next()) }, false, 10 * s,
			"older than a sync",
		},
		"the reports were lost in a recovery": {func(_ *cluster.Container, cp *Copy) {
			cp.Recovered, cp.SyncedAt, cp.HeardAt = true, missed.Add(-time.Minute), missed.Add(-time.Minute)
		}, false, 67 * s, "was recovered"},
		"stopped long ago": {func(c *cluster.Container, cp *Copy) {
			c.State, cp.Final, cp.SyncedAt = cluster.Stopped, true, missed.Add(-time.Hour)
		}, false, 0, ""},
		"the disk failed long ago": {func(c *cluster.Container, cp *Copy) {
			c.DiskFault, cp.SyncedAt = &cluster.DiskFault{LagMS: 2000}, missed.Add(-time.Hour)
		}, false, 2 * s, ""},
	} {
		c := &cluster.Container{
			Status: cluster.Status{State: cluster.Running}, Spec: cluster.Spec{RPOMS: 5000},
			HA: cluster.HA{Synced: cluster.Tips(version), Failover: cluster.Failover{Attempt: 1, Started: missed}},
		}
		cp := Copy{SyncedAt: missed.Add(-3 * s), HeardAt: missed.Add(-2 * s), Version: version}
		tc.change(c, &cp)
		loss, refusal := Assess(c, cp, tc.synced, missed.Add(time.Minute), Duration(7*s))
		if loss != tc.loss || !strings.Contains(refusal, tc.refusal) || (refusal == "") != (tc.refusal == "") {
			t.Errorf("%s: got %v and %q, want %v and %q", name, loss, refusal, tc.loss, tc.refusal)
		}
	}
}
