package migrator

import (
	"context"
	"slices"

	"github.com/vzcluster/vzcluster/agent/worker"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/migrate"
	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/disk/blockcopy"
	"github.com/vzcluster/vzcluster/runtime/disk/entry"
)

// diskNeeds returns the value of migrate.SourceInfo.Disks. It adds the snapshots in storage pools to need, which has
// only what lies in the data directory.
func diskNeeds(mh *Host, c *cluster.Container, need *runtime.Requirements) map[string]migrate.DiskNeed {
	disks := map[string]migrate.DiskNeed{}
	layer := need.Disk - need.Saved
	for source, bytes := range need.Volumes {
		disks[source] = migrate.DiskNeed{Files: bytes}
		layer -= bytes
	}
	disks[""] = migrate.DiskNeed{Files: layer}

	snapshots := map[string][]string{}
	for _, snap := range c.Snapshots {
		dir := worker.SnapshotDir(mh.Snapshots, c.ID, snap.Name)
		snapshots[""] = append(snapshots[""], entry.Layer(dir))
		for i, m := range snap.Volumes {
			snapshots[m.Source] = append(snapshots[m.Source], entry.SnapshotVolume(dir, i))
		}
	}
	for key, images := range snapshots {
		d := disks[key]
		for _, image := range images {
			bytes, _ := blockcopy.Occupied(image) // the copy reports an image that cannot be read
			d.Snapshots += bytes
			if info, err := mh.Disks.StatImage(image); err == nil && info.Pool != runtime.LocalPool {
				need.Disk += bytes
				need.Saved += bytes
			}
		}
		together, _ := blockcopy.Occupied(images...)
		d.Shared = max(d.Snapshots-together, 0)
		disks[key] = d
	}
	return disks
}

// describeSpace adds to p what the disks of a container reserve on this host, and the space of their storage pools.
func (mh *Host) describeSpace(ctx context.Context, p *migrate.TargetInfo, spec runtime.Spec) (err error) {
	self := mh.Store.State().Host(mh.Config.Name)
	p.Pools = map[string]*migrate.PoolInfo{}
	layer := runtime.DirMount{Storage: spec.Storage, Size: spec.Limits.Disk.Bytes}
	for _, disk := range append([]runtime.DirMount{layer}, spec.Mounts...) {
		if mh.Config.Storage.Thin {
			disk.Size = 0
		}
		if cluster.StoredStorage(disk.Storage) == "" {
			p.Reserved += disk.Size
			continue
		}
		pool := p.Pools[disk.Storage]
		if pool == nil {
			pool = &migrate.PoolInfo{}
			p.Pools[disk.Storage] = pool
			if pool.Free, err = mh.freeIn(ctx, disk.Storage); err != nil {
				return err
			}
		}
		if slices.Contains(pool.Disks, disk.Source) { // a volume may be mounted twice
			continue
		}
		pool.Disks = append(pool.Disks, disk.Source)
		own := self.StorageNamed(disk.Storage)
		s := mh.Store.State()
		now := s.Container(spec.ID)
		pool.Cloned = now != nil && s.IsShared(disk.Storage) && slices.Contains(now.Pools(), disk.Storage)
		pool.SharesBlocks = own != nil && own.Clones
		if own != nil && own.Reserves {
			pool.Reserved += disk.Size
		}
	}
	return nil
}

// freeIn returns the free bytes of a storage pool, without those of cached copies.
func (mh *Host) freeIn(ctx context.Context, name string) (int64, error) {
	pool, err := mh.Pools.Get(name)
	if err != nil {
		return 0, err
	}
	listing, err := pool.List(ctx)
	return listing.Usable(), err
}
