package agent

import (
	"context"
	"log/slog"
	"slices"
	"time"

	"github.com/vzcluster/vzcluster/cluster"
)

// trashCollector is the leader's duty to delete containers that have been in the trash for the retention time. It
// measures that time with the replicated trash clock, which it advances by its own monotonic clock.
type trashCollector struct {
	store interface {
		State() *cluster.State
		Apply(context.Context, cluster.Command) (any, error)
	}
	log       *slog.Logger
	retention time.Duration
	ticked    time.Time // when this leader began or last ticked
}

// tick advances the trash clock if a cluster.TrashTick has passed, and then deletes what has expired. However much time
// seems to have passed, it advances the clock only once.
func (t *trashCollector) tick(ctx context.Context, now time.Time) error {
	if now.Sub(t.ticked) < cluster.TrashTick {
		return nil
	}
	t.ticked = now
	if !slices.ContainsFunc(t.store.State().Containers(), (*cluster.Container).InTrash) {
		return nil
	}
	if _, err := t.store.Apply(ctx, cluster.TickTrash{}); err != nil {
		return err
	}
	for _, listed := range t.store.State().Containers() {
		s := t.store.State() // a user may have restored it since the list was made
		c := s.Container(listed.ID)
		if c == nil || !s.TrashExpired(c, t.retention) || c.Desired == cluster.WantDestroyed || c.Operation != "" {
			continue
		}
		if _, err := t.store.Apply(ctx, cluster.SetDesired{ID: c.ID, Desired: cluster.WantDestroyed}); err != nil {
			return err
		}
		t.log.Info("deleting a container from the trash", "container", c.ID, "name", c.Name, "destroyed", c.Trashed)
	}
	return nil
}
