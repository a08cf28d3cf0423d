package replica

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"slices"
	"time"

	"github.com/vzcluster/vzcluster/agent/worker/lock"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/cluster/state"
	"github.com/vzcluster/vzcluster/runtime/disk/blockcopy"
	"github.com/vzcluster/vzcluster/runtime/sys/wait"
)

// In a migration to the standby's host the two copies change roles, both by renames. Lend makes the standby copy the
// disks of the migration. The disks that the source leaves become a cached copy, and so do those of a failed migration.
// A standby that lacks its images takes them from there.

// Lend renames the images of a standby copy to the disks of its container, which is migrating to this host with some
// volumes. The cluster first learns that no failover is possible. Lend does nothing unless the owner proves that its
// disks have all writes of the copy.
//
// If takeBack is not nil, it makes the copy complete again without the owner. Call it only after the migration has
// failed and its disks were cached, and only if they hold the state of one instant.
func (k *Keeper) Lend(ctx context.Context, id int, volumes []string) (takeBack func() error, _ error) {
	c := k.Store.State().Container(id)
	l, _, err := k.read(id)
	if err != nil || c == nil || !l.sameCopy(assignmentOf(c)) {
		return nil, err
	}
	rulings, err := k.Guard.Rule(ctx, l.stamps()...)
	unproven := func(r cluster.Ruling) bool { return r.Disposition != cluster.DeleteData }
	if err != nil || slices.ContainsFunc(rulings, unproven) {
		return nil, err
	}
	if err := k.reportLent(ctx, c); err != nil {
		return nil, err
	}

	_, release := k.acquire(ctx, id)
	defer release()
	cp := k.copyOf(id)
	was, err := cp.Status()
	if err != nil {
		return nil, err
	}
	if _, err := cp.Release(); err != nil {
		return nil, err
	}
	disks := append([]string{""}, volumes...)
	for _, volume := range disks {
		err := k.Guard.ReplaceImage(cp.Image(volume), k.imagePath(id, volume))
		if err != nil && !errors.Is(err, fs.ErrNotExist) { // the first sync may not have created it
			return nil, err
		}
	}
	if !was.Complete {
		return nil, nil
	}
	return func() error { return k.takeBack(id, disks, was.SyncedAt) }, nil
}

// Space calls add with the storage pool and the bytes of each image that Lend would take.
func (k *Keeper) Space(c *cluster.Container, add func(pool string, bytes int64)) {
	if c.HA.Standby != k.Host {
		return
	}
	for _, volume := range append([]string{""}, c.ReplicatedVolumes()...) {
		image := k.copyOf(c.ID).Image(volume)
		if info, err := k.Disks.StatImage(image); err == nil {
			bytes, _ := blockcopy.Occupied(image) // too little only refuses the migration
			add(info.Pool, bytes)
		}
	}
}

// reportLent commits that the standby of c is not ready.
func (k *Keeper) reportLent(ctx context.Context, c *cluster.Container) error {
	if c.HA.Failover.Pending() { // the report would end it
		return fmt.Errorf("%s is failing over", c.Ref())
	}
	report := k.copyReport(c, false)
	report.Lent = k.Store.State().Level() >= state.LentCopiesLevel // a report cannot raise the level
	limited, cancel := context.WithTimeout(ctx, reportTimeout)
	defer cancel()
	_, err := k.Store.Commit(limited, report)
	return err
}

func (k *Keeper) takeBack(id int, disks []string, syncedAt time.Time) error {
	_, release := k.acquire(context.Background(), id)
	defer release()
	cp := k.copyOf(id)
	if st, err := cp.Status(); err != nil || !st.Released { // a session has begun a new copy
		return err
	}
	for _, volume := range disks {
		from := k.Disks.StashPath(id)
		if volume != "" {
			from = k.imagePath(id, volume)
		}
		if err := k.Guard.ReplaceImage(from, cp.Image(volume)); err != nil {
			return err
		}
	}
	return cp.Reinstate(syncedAt)
}

// cacheTimeout is how long a new standby waits until the disks that a migration has left are cached.
const cacheTimeout = 5 * time.Second

// takeCached gives an incomplete, locked copy the images that it lacks from the cached copy of its container, if the
// owner's disks with the offered stamps cover them.
func (k *Keeper) takeCached(ctx context.Context, c *cluster.Container, offered []cluster.Stamp) error {
	cp := k.copyOf(c.ID)
	if st, err := cp.Status(); err != nil || st.Complete {
		return err
	}
	if err := cp.Invalidate(); err != nil {
		return err
	}
	if err := k.Guard.SetAside(ctx, c); err != nil {
		return err
	}
	waiting, cancel := context.WithTimeout(ctx, cacheTimeout)
	defer cancel()
	for k.leavesDisks(c.ID) && wait.Sleep(waiting, 20*time.Millisecond) == nil {
	}
	return k.Guard.TakeCached(c.ID, offered, cp.Image)
}

// leavesDisks reports whether a migration, or the reconciler after a crash, has yet to cache a container's disks.
func (k *Keeper) leavesDisks(id int) bool {
	_, err := os.Lstat(k.imagePath(id, ""))
	return err == nil || k.Locks.Held(id, lock.Migration)
}
