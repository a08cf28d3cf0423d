package replica

import (
	"context"

	"github.com/vzcluster/vzcluster/agent/store"
	"github.com/vzcluster/vzcluster/agent/worker/pace"
	"github.com/vzcluster/vzcluster/runtime/disk/blockcopy"
)

// paced makes the syncs of a container take turns, except the last one of a failover, for which it is frozen. A first
// sync also gives way to takeovers, each of which is followed by one.
func paced(ctx context.Context, q *pace.Queue, s *store.Store, id int) context.Context {
	return blockcopy.WithTurns(ctx, func(ctx context.Context) (done func()) {
		switch c := s.State().Container(id); {
		case c == nil:
		case c.HA.Failover.Forced || c.HA.Failover.DiskFailed:
			return func() {}
		case !c.HA.Ready:
			q.Yield(ctx)
		}
		return q.Turn(ctx)
	})
}
