package shareddisks

import (
	"context"
	"errors"
	"fmt"
	"sync"

	"github.com/vzcluster/vzcluster/agent/store"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/cluster/state"
	"github.com/vzcluster/vzcluster/runtime"
)

// Collector clears the disks of removed hosts from the shared storage pools. It deletes those that a takeover has
// replaced, and turns the others into stray disks of this host. All exported fields must be set.
type Collector struct {
	Host   string
	Store  *store.Store
	Shared runtime.SharedDisks // may be nil

	cleared map[removal]bool
	kept    sync.Map // the disks that have a clone, so that a failed deletion does not cause another one
}

type removal struct{ poolID, host string }

// Collect works on the storage pools whose first host is this one. Its calls must not overlap.
func (c *Collector) Collect(ctx context.Context) (err error) {
	if c.Shared == nil || !c.Store.Replayed() {
		return nil
	}
	s := c.Store.State()
	cleared := map[removal]bool{} // a host that joins and is removed again drops out in between
	for _, p := range s.StoragePools() {
		for _, host := range s.RemovedHostsFor(p.Name, c.Host) {
			r := removal{p.ID, host}
			done := c.cleared[r]
			if !done {
				var failed error
				done, failed = c.clear(ctx, p.Name, host)
				err = errors.Join(err, failed)
			}
			cleared[r] = done
		}
	}
	c.cleared = cleared
	return err
}

// clear reports true if a host has nothing left in a storage pool.
func (c *Collector) clear(ctx context.Context, pool, host string) (bool, error) {
	refs, err := c.Shared.DisksOf(ctx, pool, host)
	if err != nil {
		return false, err
	}
	for _, ref := range refs {
		err := release(ctx, c.Store, state.ReleaseDisk{Ref: ref, Removed: host})
		if errors.Is(err, cluster.ErrLocked) { // a takeover still needs it
			continue
		}
		_, isKept := c.kept.Load(ref)
		if err == nil && !isKept && !c.Store.State().IsReplaced(ref) {
			err = c.Shared.Keep(ctx, ref)
		}
		if err == nil {
			c.kept.Store(ref, true)
			err = c.Shared.Delete(ctx, ref)
		}
		if err != nil {
			return false, fmt.Errorf("failed to clear the disk %s of the removed host %s: %w", ref, host, err)
		}
	}
	return len(refs) == 0, nil
}
