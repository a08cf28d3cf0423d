package leader

import (
	"context"
	"log/slog"
	"slices"
	"time"

	"github.com/vzcluster/vzcluster/agent/store"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/cluster/operation"
	"github.com/vzcluster/vzcluster/cluster/state"
)

// TrashCollector is the leader's duty to delete containers that have been in the trash for the retention time. It
// measures that time with the replicated trash clock, which it advances by its own monotonic clock.
type TrashCollector struct {
	Store     *store.Store
	Log       *slog.Logger
	Retention time.Duration
	Ticked    time.Time // when the term started or the clock last advanced
}

// Tick advances the trash clock if a cluster.TrashTick has passed, and then deletes what has expired. However much time
// seems to have passed, it advances the clock only once.
func (t *TrashCollector) Tick(ctx context.Context, now time.Time) error {
	if now.Sub(t.Ticked) < cluster.TrashTick {
		return nil
	}
	t.Ticked = now
	if !slices.ContainsFunc(t.Store.State().Containers(), (*cluster.Container).InTrash) {
		return nil
	}
	if _, err := t.Store.Commit(ctx, state.TickTrash{}); err != nil {
		return err
	}
	for _, listed := range t.Store.State().Containers() {
		s := t.Store.State() // a user may have restored it since the list was made
		c := s.Container(listed.ID)
		expired := c != nil && s.TrashExpired(c, t.Retention)
		if !expired || c.Desired == cluster.WantDestroyed || s.Obstacle(operation.Removal(c.ID)) != nil {
			continue
		}
		if c.Remove && c.State == cluster.Stopping { // the stop that has trashed it is still waiting
			continue
		}
		purge := state.SetDesired{ID: c.ID, Desired: cluster.WantDestroyed}
		purge.IfTrashed = s.Level() >= state.IfTrashedLevel
		if _, err := t.Store.Commit(ctx, purge); err != nil {
			return err
		}
		t.Log.Info("deleting a container from the trash", "container", c.ID, "name", c.Name, "destroyed", c.Trashed)
	}
	return nil
}
