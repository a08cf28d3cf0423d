package state

import (
	"cmp"
	"maps"
	"slices"

	"github.com/vzcluster/vzcluster/cluster"
)

// StorageUse is what the disks of a project count in one storage pool.
type StorageUse struct {
	Bytes     int64
	Unlimited int64 // disks that are not included in Bytes, because they have no limit
}

// storageUses holds the use of each storage pool, by its name.
type storageUses map[string]StorageUse

func (all storageUses) add(stored string, bytes int64, unlimited bool) {
	use := all[cluster.StorageName(stored)]
	use.Bytes += cluster.Charge(bytes)
	if unlimited {
		use.Unlimited++
	}
	all[cluster.StorageName(stored)] = use
}

// addContainer counts a layer and the snapshots.
func (all storageUses) addContainer(c *cluster.Container) {
	all.add(c.Storage, c.LayerSpace(), c.Limits.Disk == 0)
	for _, snap := range c.Snapshots {
		all.addSnapshot(c, snap.Volumes, snap.Bytes)
	}
}

// addSnapshot counts a snapshot with some volumes. Only its total size is known, so it counts in each of its storage
// pools, up to the limits of its disks there.
func (all storageUses) addSnapshot(c *cluster.Container, volumes []cluster.Mount, bytes int64) {
	limits := map[string]int64{c.Storage: cluster.Charge(cmp.Or(c.LayerSpace(), bytes))}
	for _, m := range volumes {
		pool := c.Storage // the image of a former volume moves with the layer
		if i := slices.IndexFunc(c.Mounts, m.SameSource); i >= 0 {
			pool = c.Mounts[i].Storage
		}
		limits[pool] += cluster.Charge(cmp.Or(m.Size, bytes))
	}
	for pool, limit := range limits {
		all.add(pool, min(bytes, limit), false)
	}
}

// StorageUsage returns what counts against the storage quotas of a project, by the name of the storage pool. A disk
// that is moving counts in both. It visits all containers.
func (s *State) StorageUsage(project string) map[string]StorageUse {
	project = cluster.StoredProject(project)
	all := storageUses{}
	for _, c := range s.list() {
		if c.Project == project {
			all.addContainer(c)
		}
	}
	for _, v := range s.volumes {
		if v.Project == project && v.Managed() {
			all.add(v.Storage, v.Size, v.Size == 0)
		}
	}
	for _, op := range s.operations {
		c := s.Container(op.Container)
		if op.Final() || c == nil || c.Project != project {
			continue
		}
		all.addSnapshot(c, c.WrittenVolumes(), pendingBytes(op))
		if op.Kind.MovesDisks() && op.Storage != "" {
			s.addMove(all, c, op)
		}
	}
	return all
}

// addMove counts the disks that an operation has yet to bring into another storage pool.
func (s *State) addMove(all storageUses, c *cluster.Container, op *cluster.Operation) {
	to := cluster.StoredStorage(op.Storage)
	was := storageUses{}
	moved := storageUses{}
	was.addContainer(c)
	moved.addContainer(c.InStorage(op.Storage, op.Volumes))
	name := cluster.StorageName(to)
	all.add(to, max(moved[name].Bytes-was[name].Bytes, 0), moved[name].Unlimited > was[name].Unlimited)
	for _, source := range op.Volumes {
		if v := s.VolumeBySource(source); v != nil && v.Storage != to {
			all.add(to, v.Size, v.Size == 0)
		}
	}
}

// admitStorage returns ErrQuota if a project's use of a storage pool has grown beyond its quota since before.
func (s *State) admitStorage(before *State, p *cluster.Project) error {
	if len(p.StorageQuotas) == 0 {
		return nil
	}
	earlier := before.StorageUsage(p.Name)
	current := s.StorageUsage(p.Name)
	for _, pool := range slices.Sorted(maps.Keys(p.StorageQuotas)) {
		quota := p.StorageQuotas[pool]
		was := earlier[pool]
		now := current[pool]
		refuse := func(request, advice string) error {
			return cluster.Refuse(cluster.ErrQuota, "the quota of project %s in storage pool %s is %s: %s in use, "+
				"%s requested; %s", p.Name, pool, cluster.Bytes(quota), cluster.Bytes(was.Bytes), request, advice)
		}
		if now.Bytes > was.Bytes && now.Bytes > quota {
			return refuse(cluster.Bytes(now.Bytes-was.Bytes)+" more", "choose a smaller disk or another storage pool, "+
				"delete snapshots or volumes, run 'vzcluster trash empty', or ask an administrator to raise the quota")
		}
		if now.Unlimited > was.Unlimited {
			return refuse("no limit", "give a container a limit with --disk; give a volume a limit with --size")
		}
	}
	return nil
}

// CountsDisks reports whether a project has a disk quota, or a quota in a storage pool.
func (s *State) CountsDisks(project string) bool {
	return s.HasDiskQuota(project) || len(s.RulesOf(project).StorageQuotas) > 0
}
