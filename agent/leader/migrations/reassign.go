package migrations

import (
	"context"
	"time"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/agent/store"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/cluster/state"
	"github.com/vzcluster/vzcluster/scheduler"
)

// Reassign gives a container on shared storage whose host is down to the host that the scheduler chooses; see
// state.Reassign.
func (mc *Controller) Reassign(ctx context.Context, c *cluster.Container, removed bool) (*cluster.Container, error) {
	s := mc.Store.State()
	d := scheduler.Place(mc.Placement.Snapshot(c.Digest), scheduler.Request{
		ID: c.ID, Need: s.NeedElsewhere(c.Awake()), Rules: s.Constrained(c).PlacementRules(), Exclude: c.Host,
	})
	if d.Host == "" {
		return nil, api.Errorf(api.CodeNoFit, "", "%s is down, and no other host can take %s: %s", c.Host, c.Ref(),
			d.Why)
	}
	return store.CommitAs[*cluster.Container](ctx, mc.Store, state.Reassign{
		ID: c.ID, From: c.Host, Generation: c.Generation, To: d.Host, Removed: removed, At: time.Now().UTC(),
	})
}
