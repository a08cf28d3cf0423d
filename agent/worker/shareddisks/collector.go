package shareddisks

import (
	"context"
	"errors"
	"fmt"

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
		if len(p.Removed) == 0 || firstHost(s, p.Name) != c.Host {
			continue
		}
		for _, host := range p.Removed {
			r := removal{p.ID, host}
			switch {
			case s.Host(host) != nil:
			case c.cleared[r]:
				cleared[r] = true
			default:
				done, failed := c.clear(ctx, p.Name, host)
				cleared[r] = done
				err = errors.Join(err, failed)
			}
		}
	}
	c.cleared = cleared
	return err
}

func firstHost(s *state.State, pool string) string {
	for _, h := range s.Hosts() {
		if h.StorageNamed(pool) != nil {
			return h.Name
		}
	}
	return ""
}

// clear reports true if a host has nothing left in a storage pool.
func (c *Collector) clear(ctx context.Context, pool, host string) (bool, error) {
	refs, left, err := c.Shared.DisksOf(ctx, pool, host)
	if err != nil {
		return false, err
	}
	for _, ref := range refs {
		s := c.Store.State()
		err := release(ctx, c.Store, state.ReleaseDisk{Ref: ref, Removed: host})
		if errors.Is(err, cluster.ErrLocked) { // a takeover still needs it
			continue
		}
		if err == nil {
			err = c.Shared.Collect(ctx, ref, !s.IsReplaced(ref))
		}
		if err != nil {
			return false, fmt.Errorf("failed to clear the disk %s of the removed host %s: %w", ref, host, err)
		}
	}
	return !left, nil
}
