package state

import (
	"slices"

	"github.com/vzcluster/vzcluster/cluster"
)

// InStorage returns the record that a container would have after a move to the named storage pool; see
// Container.InStorage. Volumes that other containers mount do not move.
func (s *State) InStorage(c *cluster.Container, name string) *cluster.Container {
	if name == "" {
		return c
	}
	return c.InStorage(name, s.MigratingVolumes(c))
}

// CheckStorageMove checks that a container may move to the named storage pool on the host to, which may be its own, and
// that its standby can follow. For another host, the caller must check that the moved container fits there.
func (s *State) CheckStorageMove(c *cluster.Container, to, name string) error {
	moved := s.InStorage(c, name)
	if moved == c && to == c.Host {
		return cluster.Refuse(cluster.ErrConflict, "%s is already in storage pool %s on %s; name another storage pool "+
			"or another host", c.Ref(), cluster.StorageName(c.Storage), c.Host)
	}
	if moved == c {
		return nil
	}
	if err := s.CheckStorage(c.Project, name); err != nil {
		return err
	}
	hasSavedMemory := c.State == cluster.Suspended || c.State == cluster.Sleeping
	if volume := s.renumberedVolume(c, moved); volume != "" && hasSavedMemory {
		return cluster.Refuse(cluster.ErrConflict, "the saved processes of %s may rely on the device number of "+
			"volume %s, which changes between LVM and a directory; run 'vzcluster resume %s' or stop it first",
			c.Ref(), volume, c.Key())
	}
	lacks := func(host string) string {
		if why := s.hosts[host].StorageViolation(moved.Need().Pools); why != "" {
			return why
		}
		return s.Free(host).Positive().Lacks(growth(c, moved))
	}
	if why := lacks(c.Host); why != "" && to == c.Host {
		return cluster.Refuse(cluster.ErrNoFit, "cannot move %s to storage pool %s on %s: %s; name another host",
			c.Ref(), name, c.Host, why)
	}
	if standby := c.HA.Standby; standby != "" && lacks(standby) != "" {
		return cluster.Refuse(cluster.ErrNoFit, "the standby of %s on %s cannot follow into storage pool %s: %s; "+
			"correct that, or run 'vzcluster set %s --ha=false'", c.Ref(), standby, name, lacks(standby), c.Key())
	}
	return nil
}

// renumberedVolume returns the name of a volume that a move gives another major device number, or "".
func (s *State) renumberedVolume(c, moved *cluster.Container) string {
	onLVM := func(m cluster.Mount) bool {
		p := s.StoragePool(m.Storage)
		return p != nil && p.Kind == cluster.StorageLVM
	}
	for i, m := range c.Mounts {
		if onLVM(m) != onLVM(moved.Mounts[i]) {
			return m.Volume
		}
	}
	return ""
}

// growth returns what a container needs in addition to its reservation while it moves to other storage pools.
func growth(c, moved *cluster.Container) cluster.Resources {
	return moved.Need().Sub(c.Need()).Positive()
}

// beginStorageMove checks a task of kind OpMoveStorage, and lists the volumes that it copies.
func (s *State) beginStorageMove(c *cluster.Container, op *cluster.Operation) error {
	op.Volumes = slices.DeleteFunc(s.MigratingVolumes(c), func(source string) bool {
		return s.VolumeBySource(source).Storage == cluster.StoredStorage(op.Storage)
	})
	return s.CheckStorageMove(c, c.Host, op.Storage)
}

// commitStorage records the storage pool to which an operation has moved the disks of ct, if it names one.
func (s *State) commitStorage(ct *cluster.Container, op *cluster.Operation) {
	if op.Storage == "" {
		return
	}
	*ct = *ct.InStorage(op.Storage, op.Volumes)
	for _, source := range op.Volumes {
		if old := s.VolumeBySource(source); old != nil {
			v := *old
			v.Storage = ct.Storage
			s.putVolume(&v)
		}
	}
}
