// Package cache decides how long a host keeps the cached copies of containers that have left it or have failed to
// arrive. A later migration or a new standby takes such a copy over, and then needs only the changes. The copies and
// their records are on disk, so they outlast the agent. Package ownership owns them.
//
// The one rule for callers: never rely on a cached copy, because it gives way whenever its space is needed.
package cache

import (
	"cmp"
	"context"
	"errors"
	"log/slog"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/vzcluster/vzcluster/agent/ownership"
	"github.com/vzcluster/vzcluster/agent/store"
	"github.com/vzcluster/vzcluster/agent/worker"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/cluster/state"
	"github.com/vzcluster/vzcluster/runtime"
)

// proofTimeout limits how long an eviction, and with it the work that needs the space, waits for the proof of a newer
// copy.
const proofTimeout = 3 * time.Second

// Limits bounds the cached copies of a host.
type Limits struct {
	Age   time.Duration
	Bytes int64 // of all copies; 0: only the free space limits them
}

// Cache evicts the cached copies of a host. Set all exported fields. It is safe for concurrent use.
type Cache struct {
	Host   string
	Limits Limits
	Store  *store.Store
	Guard  *ownership.Guard
	Log    *slog.Logger
	Disks  worker.Disks
	Images runtime.Storage // nil: the free space is not watched

	sizes sync.Map // CTID -> Copy, as last measured
}

// Copy is a cached copy with its size.
type Copy struct {
	ownership.CachedCopy
	Bytes int64            // that its layer, volumes and snapshots take on the host
	Pools map[string]int64 // those bytes by storage pool
}

// List returns the cached copies, the oldest first.
func (c *Cache) List() []Copy {
	var all []Copy
	for _, k := range c.Guard.Cached() {
		known, _ := c.sizes.Load(k.Container)
		last, _ := known.(Copy)
		if !last.Since.Equal(k.Since) || !slices.Equal(last.Volumes, k.Volumes) || last.HasLayer != k.HasLayer {
			last = c.measure(k)
			c.sizes.Store(k.Container, last)
		}
		last.CachedCopy = k
		all = append(all, last)
	}
	slices.SortFunc(all, func(a, b Copy) int { return a.Since.Compare(b.Since) })
	return all
}

func (c *Cache) measure(k ownership.CachedCopy) Copy {
	measured := Copy{CachedCopy: k, Pools: map[string]int64{}}
	images := c.Disks.ImagePaths(k.Container, k.Volumes)
	images[0] = c.Disks.StashPath(k.Container)
	for i, image := range images { // each step adds one volume
		space := c.Disks.StashedSpace(k.Container, k.Volumes[:i])
		info, _ := c.Disks.StatImage(image) // a standby may have taken it
		measured.Pools[cmp.Or(info.Pool, runtime.LocalPool)] += space.Used + space.Reserved - measured.Bytes
		measured.Bytes = space.Used + space.Reserved
	}
	return measured
}

// Bytes implements runtime.SpareSpace.
func (c *Cache) Bytes(pool string) (total int64) {
	for _, k := range c.List() {
		total += k.Pools[pool]
	}
	return total
}

// Reclaim implements runtime.SpareSpace. It gives up the oldest copy whose owner proves that it has a newer one.
func (c *Cache) Reclaim(pool string) bool {
	for _, k := range c.List() {
		if k.Pools[pool] > 0 && c.dispose(context.Background(), k) {
			return true
		}
	}
	return false
}

// lowWater is the free space in bytes that cached copies leave in a storage pool, for the images that grow. In a small
// pool they leave a quarter of the space that nothing else takes.
const lowWater = 4 << 30

// keepFree gives up copies until each of their storage pools has its low-water mark free.
func (c *Cache) keepFree(all []Copy) {
	pools := map[string]int64{}
	for _, k := range all {
		maps.Copy(pools, k.Pools)
	}
	for pool := range pools {
		for c.isLow(pool) && c.Reclaim(pool) {
		}
	}
}

func (c *Cache) isLow(pool string) bool {
	if c.Images == nil {
		return false
	}
	available, err := c.Images.In(pool).Available(c.Guard.Store.Dir) // with the cached copies
	return err == nil && available-c.Bytes(pool) < min(lowWater, available/4)
}

// Evict gives up the oldest copies until enough reports true. It spares that of the container with the CTID spare, and
// those whose owners do not prove that they have a newer one. Enough must measure the free space on every call.
func (c *Cache) Evict(spare int, enough func() bool) {
	for _, k := range c.List() {
		if enough() {
			return
		}
		if k.Container != spare {
			c.dispose(context.Background(), k)
		}
	}
}

// Run gives up the copies that are no longer wanted, until ctx is done. The replica must have caught up.
func (c *Cache) Run(ctx context.Context) error {
	var checked time.Time // the free space
	for {
		changed := c.Store.Changed()
		all := c.List()
		for _, k := range c.Limits.unwanted(c.Store.State(), c.Host, all, time.Now()) {
			c.dispose(ctx, k)
		}
		if time.Since(checked) >= ownership.ProofRetry {
			c.releaseLast(ctx, all)
			c.keepFree(all)
			checked = time.Now()
		}
		pause := time.Minute
		if len(all) > 0 {
			pause = ownership.ProofRetry
		}
		select {
		case <-ctx.Done():
			return nil
		case <-changed:
		case <-time.After(pause):
		}
	}
}

// unwanted returns those of the copies, which are sorted by age, that a host should give up.
func (l Limits) unwanted(s *state.State, host string, all []Copy, now time.Time) (unwanted []Copy) {
	var total int64
	for _, k := range slices.Backward(all) {
		ct := s.Container(k.Container)
		tooLarge := l.Bytes > 0 && total+k.Bytes > l.Bytes
		switch {
		case ct == nil, !k.Same(s.ContainerStamp(ct)), ct.InTrash(), ct.Desired == cluster.WantDestroyed:
		case s.ActiveMigration(ct.ID) != nil, ct.MayGetStandbyOn(host): // it is about to be taken over
			continue
		case ct.Host == host, tooLarge, now.Sub(k.Since) >= l.Age:
		default:
			total += k.Bytes
			continue
		}
		unwanted = append(unwanted, k)
	}
	return unwanted
}

// releaseLast makes orphans of the copies whose containers have failed and may have lost their own disks.
func (c *Cache) releaseLast(ctx context.Context, all []Copy) {
	for _, k := range all {
		if ct := c.Store.State().Container(k.Container); ct == nil || ct.State != cluster.Failed {
			continue
		}
		limited, cancel := context.WithTimeout(ctx, proofTimeout)
		if c.Guard.IsLast(limited, k.CachedCopy) {
			c.dispose(ctx, k)
		}
		cancel()
	}
}

// dispose reports whether the copy is gone.
func (c *Cache) dispose(ctx context.Context, k Copy) bool {
	limited, cancel := context.WithTimeout(ctx, proofTimeout)
	defer cancel()
	err := c.Guard.DisposeCached(limited, k.CachedCopy)
	switch {
	case err == nil:
		c.sizes.Delete(k.Container)
	case ctx.Err() == nil && !errors.Is(err, ownership.ErrAwaitsProof):
		c.Log.Warn("failed to dispose of a cached copy", "container", k.Container, "error", err)
	}
	return err == nil
}
