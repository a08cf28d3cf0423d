// Package overcommit has the leader's duties for overcommitted hosts: it stores the demands of containers, and
// migrates containers away from a host that runs short. Package scheduler makes the decisions.
//
// The one rule for callers: use new duties for each term.
package overcommit

import (
	"context"
	"time"

	"github.com/vzcluster/vzcluster/agent/leader/placement"
	"github.com/vzcluster/vzcluster/agent/store"
	"github.com/vzcluster/vzcluster/cluster/state"
)

// Demands is the duty that stores the demands which the hosts report, while the cluster reserves by demand.
type Demands struct {
	Store     *store.Store
	Placement *placement.Service
	Interval  time.Duration // between two commits

	next time.Time
}

// Tick commits the demands that have changed enough.
func (d *Demands) Tick(ctx context.Context, now time.Time) error {
	if !d.Store.State().Policy().ReserveByDemand {
		d.next = time.Time{}
		return nil
	}
	if now.Before(d.next) {
		return nil
	}
	d.next = now.Add(d.Interval)
	revised := d.Placement.Snapshot("").RevisedDemands()
	if len(revised) == 0 {
		return nil
	}
	_, err := d.Store.Commit(ctx, state.SetDemands{Demands: revised})
	return err
}
