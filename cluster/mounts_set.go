package cluster

import "slices"

// setMounts changes a container's mounts from its next start on. A host-local directory pins the container.
func (c SetContainer) setMounts(s *State, ct *Container) error {
	if len(c.MountAdd)+len(c.MountDel) == 0 {
		return nil
	}
	if err := ct.checkNoSavedMemory("mounts"); err != nil {
		return err
	}
	ct.Mounts = slices.Clone(ct.Mounts)
	for _, path := range c.MountDel {
		i := slices.IndexFunc(ct.Mounts, func(m Mount) bool { return m.Path == path })
		if i < 0 {
			return Refuse(ErrInvalid, "%s has no directory mounted on %q; 'vzcluster show %s' lists its mounts", ct.Ref(), path, ct.Name)
		}
		if m := ct.Mounts[i]; m.Volume != "" && !m.ReadOnly && !ct.isQuiescent() { // it can write until it stops, so no other writer may be added
			return Refuse(ErrConflict, "%s may write to volume %s until it is stopped; stop it before you unbind the volume", ct.Ref(), m.Volume)
		}
		ct.Mounts = slices.Delete(ct.Mounts, i, i+1)
	}
	ct.Mounts = append(ct.Mounts, c.MountAdd...)
	if len(ct.Mounts) == 0 {
		ct.Mounts = nil
	}
	if err := s.MountVolumes(ct); err != nil {
		return err
	}
	if ct.localMount() != nil && ct.Rules.Pinned == "" {
		ct.Rules.Pinned = ct.Host
	}
	s.assignVolumes(ct)
	return ct.checkMounts()
}

// setFeatures changes a container's features from its next start on.
func (c SetContainer) setFeatures(ct *Container) error {
	old := ct.Features
	ct.Features = old.With(c.Features)
	if slices.Contains(old, FeatureNesting) != slices.Contains(ct.Features, FeatureNesting) { // only nesting affects saved memory
		if err := ct.checkNoSavedMemory("features"); err != nil {
			return err
		}
	}
	return ct.Features.check()
}

// checkNoSavedMemory fails if the container has saved memory, which depends on the settings named by what.
func (c *Container) checkNoSavedMemory(what string) error {
	if c.State == Suspended || c.Desired == WantSuspended {
		return Refuse(ErrConflict, "the %s of %s cannot be changed while it is suspended: its saved memory depends on them; resume it first", what, c.Ref())
	}
	if i := slices.IndexFunc(c.Snapshots, func(s Snapshot) bool { return s.Memory }); i >= 0 {
		return Refuse(ErrConflict, "the %s of %s cannot be changed: the memory in its snapshot %s depends on them; delete the snapshot first", what, c.Ref(), c.Snapshots[i].Name)
	}
	return nil
}
