package shareddisks

import (
	"context"
	"errors"
	"fmt"

	"github.com/vzcluster/vzcluster/agent/ownership"
	"github.com/vzcluster/vzcluster/agent/store"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/cluster/state"
	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/disk/entry"
)

// Collector works on the disks of removed hosts in the shared storage pools. It deletes those that a takeover has
// replaced, and makes orphans of clones of the lost volumes. It leaves the others for the day on which their host joins
// again, because only that knows what they are. All exported fields must be set.
type Collector struct {
	Host   string
	Store  *store.Store
	Guard  *ownership.Guard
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

// clear reports true if nothing is left to do for the disks of a host in a storage pool.
func (c *Collector) clear(ctx context.Context, pool, host string) (done bool, _ error) {
	refs, err := c.Shared.DisksOf(ctx, pool, host)
	if err != nil {
		return false, err
	}
	done = true
	for _, ref := range refs {
		s := c.Store.State()
		consent := state.ReleaseDisk{Ref: ref, Removed: host}
		switch lost := s.LostVolumeOn(ref); {
		case s.CheckRelease(ref) != nil: // a takeover still needs it
			done = false
		case lost != nil:
			if err = c.rescue(ctx, s.VolumeRecord(lost), ref); err == nil {
				err = release(ctx, c.Store, consent) // that ends the record, so there is no second orphan
			}
		case s.IsReplaced(ref):
			if err = release(ctx, c.Store, consent); err == nil {
				err = c.Shared.Delete(ctx, ref)
			}
		}
		if err != nil {
			return false, fmt.Errorf("failed to clear the disk %s of the removed host %s: %w", ref, host, err)
		}
	}
	return done, nil
}

// rescue makes an orphan of a clone of a volume's disk.
func (c *Collector) rescue(ctx context.Context, r cluster.OwnerRecord, ref string) error {
	image := entry.Temporary(c.Guard.Store.Dir, ".rescued")
	if err := c.Shared.Seize(ctx, map[string]string{image: ref}); err != nil {
		return err
	}
	v := &r.Volumes[0]
	reason := "its host " + v.LostWith + " was removed, and the shared storage pool had its data"
	v.Host = c.Host
	v.LostWith = ""
	return c.Guard.OrphanImage(r, reason, image, entry.Volume(""))
}
