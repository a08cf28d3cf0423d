package migrations

import (
	"context"
	"time"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/agent/store"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/cluster/state"
)

// HoldSleep keeps c asleep or awake for long enough to begin its migration, and returns its record then.
func (mc *Controller) HoldSleep(ctx context.Context, c *cluster.Container) *cluster.Container {
	if c.State != cluster.Sleeping && c.SleepAfter == 0 {
		return c
	}
	ctx, cancel := context.WithTimeout(ctx, store.ReadTimeout)
	defer cancel()
	_ = mc.Peers.Call(ctx, c.Host, api.RoutePeerHoldSleep.With(c.ID), nil, nil) // the source checks the state again
	if now := mc.Store.State().Container(c.ID); now != nil && now.Generation == c.Generation {
		return now
	}
	return c
}

// wakeRetry is the time between the attempts to move one container.
const wakeRetry = 5 * time.Second

// WakeDuty migrates the sleeping containers that cannot wake because their hosts lack the memory.
type WakeDuty struct {
	*Controller
	Record func(cluster.TimelineEvent)

	tried map[int]time.Time // the last attempt, by CTID
}

// Tick starts the migrations. For a container that fits nowhere, it records why, once.
func (d *WakeDuty) Tick(ctx context.Context, now time.Time) error {
	s := d.Store.State()
	tried := map[int]time.Time{}
	for c := range s.With(state.WaitsToWake) {
		last, before := d.tried[c.ID]
		tried[c.ID] = last
		if c.Operation != "" {
			tried[c.ID] = now // its new host gets time to wake it
		}
		if now.Sub(tried[c.ID]) < wakeRetry {
			continue
		}
		tried[c.ID] = now
		if _, err := d.Migrate(ctx, c.Key(), api.MigrateRequest{}); err != nil && !before {
			d.Record(c.NewEvent(cluster.TypeWakeFailed, "waits for memory to wake for "+c.Sleep.WantedBy,
				c.Host+" lacks the memory, and it cannot move: "+err.Error()))
		}
	}
	d.tried = tried
	return nil
}
