package orphans

import (
	"context"
	"errors"
	"log/slog"
	"time"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/agent/ownership"
	"github.com/vzcluster/vzcluster/agent/peer"
	"github.com/vzcluster/vzcluster/agent/store"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/runtime/sys/wait"
)

// ageTick is the time that one Expiry.Tick counts.
const ageTick = time.Minute

// Expiry deletes the orphans that failovers left on this host once they have been kept for Retention. It counts the
// minutes for which the agent runs and reads no wall clock, so a wrong clock cannot delete an orphan early.
type Expiry struct {
	Host      string
	Store     *store.Store
	Peers     *peer.Client
	Guard     *ownership.Guard
	Log       *slog.Logger
	Retention time.Duration
}

// Run calls Tick every minute until ctx ends.
func (e *Expiry) Run(ctx context.Context) error {
	for wait.Sleep(ctx, ageTick) == nil {
		if err := e.Tick(ctx); err != nil && ctx.Err() == nil {
			e.Log.Warn("failed to expire the old copy of a container that failed over", "error", err)
		}
	}
	return nil
}

// Tick deletes the orphans that have expired, and counts one minute for the others.
func (e *Expiry) Tick(ctx context.Context) error {
	all, err := e.Guard.Store.Orphans()
	for _, o := range all {
		switch left, expires := e.remaining(&o); {
		case !expires:
		case left > 0:
			err = errors.Join(err, e.Guard.Store.AddAge(o.ID, ageTick))
		default:
			err = errors.Join(err, e.remove(ctx, &o))
		}
	}
	return err
}

// remaining returns the time until an orphan expires. An orphan that may be the last copy of its data does not expire.
func (e *Expiry) remaining(o *cluster.Orphan) (left time.Duration, expires bool) {
	return e.Retention - e.Guard.Store.Age(o.ID), !o.FailedOver.IsZero() && e.Store.State().Accounts(o.Record.Stamp)
}

// remove deletes an orphan through the leader, which refuses if a user has just adopted it. The orphan stays for as
// long as the copy that has superseded it is not proven to exist.
func (e *Expiry) remove(ctx context.Context, o *cluster.Orphan) error {
	ctx, cancel := context.WithTimeout(ctx, ageTick)
	defer cancel()
	old := o.Record.Stamp
	old.Role = cluster.CachedCopy
	old.Version = "" // the writes that only it has are the accepted loss
	if rulings, err := e.Guard.Rule(ctx, old); err != nil || rulings[0].Disposition != cluster.DeleteData {
		return err
	}
	e.Log.Info("an orphan expired", "orphan", o.ID)
	return e.Peers.Call(ctx, e.Host, api.RouteOrphanRemove.With(e.Host, o.ID), nil, nil)
}
