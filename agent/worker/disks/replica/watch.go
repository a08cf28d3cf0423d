package replica

import (
	"context"
	"errors"
	"time"

	"github.com/vzcluster/vzcluster/agent/worker/lock"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/cluster/state"
	"github.com/vzcluster/vzcluster/runtime/sys/wait"
)

// watchInterval is the time between two checks of the copies.
const watchInterval = 3 * time.Second

// Watch tells the cluster when a copy that was ready is no longer usable, and when it is usable again, until ctx ends.
// It changes no copy, so one whose disk is mounted late can still take over.
func (k *Keeper) Watch(ctx context.Context) error {
	var missed map[int]bool // the copies that the previous check did not find
	for wait.Sleep(ctx, wait.Aligned(watchInterval)) == nil {
		s := k.Store.State()
		missing := map[int]bool{}
		for _, c := range s.StandbysOn(k.Host) {
			if !c.HA.Leased() {
				continue
			}
			st := k.usable(c)
			usable := st.Complete
			if heard := k.heardAt(c.ID,
				st); usable && heard.Sub(st.SyncedAt) > c.MaxLag() && heard.After(st.LabeledAt) {
				// For the next agent; the owner reports this lag too, if it has a quorum.
				_ = k.copyOf(c.ID).Touch(heard)
			}
			missing[c.ID] = !usable
			lost := c.HA.Ready && !usable && missed[c.ID] // one failed read is not a loss
			if back := c.HA.CopyLost && usable; lost || back {
				k.reportCopy(ctx, c, usable)
			}
		}
		missed = missing
	}
	return nil
}

func (k *Keeper) copyReport(c *cluster.Container, usable bool) state.ReportCopy {
	return state.ReportCopy{
		ID: c.ID, Host: k.Host, Generation: c.Generation, Serial: c.HA.Serial, Layout: c.DiskLayout(), Usable: usable,
		At: time.Now().UTC(),
	}
}

func (k *Keeper) reportCopy(ctx context.Context, c *cluster.Container, usable bool) {
	migrating := k.Store.State().ActiveMigration(c.ID) != nil || k.Locks.Held(c.ID, lock.Migration)
	if usable && migrating { // the migration may be about to take the copy
		return
	}
	limited, cancel := context.WithTimeout(ctx, reportTimeout)
	defer cancel()
	_, err := k.Store.Commit(limited, k.copyReport(c, usable))
	switch {
	case err == nil:
		k.Log.Info("reported the state of a standby copy", "container", c.ID, "usable", usable)
	case ctx.Err() == nil && !errors.Is(err, cluster.ErrStale):
		k.Log.Warn("failed to report the state of a standby copy", "container", c.ID, "usable", usable, "error", err)
	}
}
