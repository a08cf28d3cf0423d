package reconcile

import (
	"context"
	"fmt"
	"time"

	"github.com/vzcluster/vzcluster/agent/worker"
	"github.com/vzcluster/vzcluster/agent/worker/applied"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/runtime"
)

// Takeover prepares this host for a container that has failed over to it, and tells another host what it would take
// over.
type Takeover struct {
	Inspector worker.Inspector
	Lifecycle worker.Lifecycle
	Suspender worker.Suspender
	// Promote makes the standby copy the container's data. It is idempotent.
	Promote func(*cluster.Container) error
	// Unsynced returns the time whose writes the standby of a container of this host lacks.
	Unsynced func(*cluster.Container) time.Duration
}

// takenOver reports whether c has failed over to its host, and nothing was applied to it there since the host booted.
func takenOver(c *cluster.Container, a applied.State) bool {
	return c.HA.TakenOver == c.Generation && a.Generation < c.Generation
}

// prepare kills what is left of another copy and promotes the standby copy. That other copy is frozen: it was restored
// by a migration that the failover aborted, or it was fenced when this host was the owner. While the root
// is locked, such as for 'vzcluster cp', its mount is not a leftover.
func (t Takeover) prepare(ctx context.Context, c *cluster.Container, rootLocked bool) error {
	status, err := t.Inspector.Status(c.ID)
	leftover := status.Left && !rootLocked
	frozen := status.Frozen || status.Paused
	frozenCopy := status.Running && frozen
	if err == nil && frozenCopy { // unless this host has restored it from saved memory, as a switch does
		var memory runtime.Suspension
		memory, err = t.Suspender.Suspension(c.ID)
		frozenCopy = memory != runtime.Resuming
	}
	mustKill := leftover || frozenCopy
	if err == nil && mustKill {
		err = t.Lifecycle.Kill(ctx, c.ID)
	}
	if err == nil {
		err = t.Promote(c)
	}
	if err != nil {
		return fmt.Errorf("failed to take over %s: %w", c.Ref(), err)
	}
	return nil
}
