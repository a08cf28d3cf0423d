package sleep

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/vzcluster/vzcluster/agent/store"
	"github.com/vzcluster/vzcluster/agent/worker"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/cluster/state"
)

// reserveTimeout is how long a sleep waits for the leader. A wake of another container may be waiting for the sleep.
const reserveTimeout = 3 * time.Second

// reserveSpace reserves disk quota for the saved memory of a container, if its project has a disk quota.
func reserveSpace(ctx context.Context, st *store.Store, c *cluster.Container) error {
	s := st.State()
	if !s.HasDiskQuota(c.Project) {
		return nil
	}
	reserve := state.ReserveSleep{ID: c.ID, Host: c.Host, Generation: c.Generation}
	reserve.Bytes = cluster.Charge(c.Limits.RAM) + cluster.Charge(c.Limits.Swap)
	_, _, err := s.Apply(reserve) // a refusal needs no entry in the log
	if err == nil && s.MayUse(reserve.Since()) {
		ctx, cancel := context.WithTimeout(ctx, reserveTimeout)
		defer cancel()
		_, err = st.Commit(ctx, reserve)
	}
	switch {
	case errors.Is(err, cluster.ErrNewer): // an upgrade is not complete, so the local check must suffice
	case errors.Is(err, cluster.ErrLocked), errors.Is(err, cluster.ErrStale):
		return errors.Join(worker.ErrBusy, err)
	case err != nil:
		return fmt.Errorf("failed to reserve disk quota for its saved memory: %w", err)
	}
	return nil
}

// releaseSpace ends the reservation of a container that has not fallen asleep. It does not wait for the leader.
func (k *Manager) releaseSpace(c *cluster.Container) {
	if c.Sleep.Bytes == 0 || c.State != cluster.Running {
		return
	}
	var due bool
	k.with(c.ID, func(e *entry) {
		due = !e.releasing && !e.inTransition() && k.Applied.Get(c.ID).Asleep == nil
		e.releasing = e.releasing || due
	})
	if !due {
		return
	}
	k.Go(func(ctx context.Context) error {
		ctx, cancel := context.WithTimeout(ctx, store.ReadTimeout)
		defer cancel()
		release := state.ReserveSleep{ID: c.ID, Host: c.Host, Generation: c.Generation}
		if _, err := k.Store.Commit(ctx, release); err != nil {
			k.Log.Debug("failed to release the disk quota of a sleep", "container", c.ID, "error", err)
		}
		k.with(c.ID, func(e *entry) { e.releasing = false })
		return nil
	})
}
