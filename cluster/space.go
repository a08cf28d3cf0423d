package cluster

import "cmp"

// LayerSpace returns the bytes that the private layer counts on its host and in quotas. A lowered limit counts only once
// the layer has shrunk, and no snapshot can bring back the larger disk image.
func (c *Container) LayerSpace() int64 {
	space := max(c.Limits.DiskSpace(), c.FormerSpace)
	for _, snap := range c.Snapshots {
		space = max(space, snap.FormerSpace)
	}
	return space
}

// setLimits changes the limits, and remembers the size of a layer that has yet to shrink. A rollback returns to the size
// that the layer still has.
func (c *Container) setLimits(l Limits, rollback bool) {
	switch was := c.Limits.DiskSpace(); {
	case l.Disk == 0: // it reserves nothing, and no disk quota admits it
		c.FormerSpace = 0
	case l.DiskSpace() < was && c.HasLayer && !rollback:
		c.FormerSpace = max(c.FormerSpace, was)
	}
	c.Limits = l
}

// memorySpace returns the bytes that the memory of a container counts in the disk quota while it is suspended.
func (c *Container) memorySpace() int64 {
	if c.Desired != WantSuspended && c.State != Suspended && c.SavedMemory == 0 {
		return 0
	}
	return max(charge(c.Limits.RAM)+charge(c.Limits.Swap), charge(c.SavedMemory))
}

// MaxSavedMemory returns the bytes that a checkpoint of a container may take on its host's disk, or 0 for no limit.
// Pages that its processes share are saved once for each, so a checkpoint can be far larger than its memory limit.
func (s *State) MaxSavedMemory(c *Container) int64 {
	if !s.HasDiskQuota(c.Project) {
		return 0
	}
	return charge(c.Limits.RAM) + charge(c.Limits.Swap) + max(0, s.Project(c.Project).Quota.Disk-s.Usage(c.Project).Disk)
}

// spaceAfter returns the FormerSpace and the SavedMemory that a container has after the report.
func (c ReportContainer) spaceAfter(old *Container) (former, memory int64) {
	former, memory = old.FormerSpace, old.SavedMemory
	if c.LayerSpace > 0 && c.LayerSpace <= old.Limits.DiskSpace() { // otherwise the limit was lowered during the boot
		former = 0
	}
	if c.SavedMemory > 0 || c.State == Running || c.State == Stopped { // a failed resume keeps the memory
		memory = c.SavedMemory
	}
	return former, memory
}

// BackupSpace returns the most bytes that the files in a backup of the container take.
func (c *Container) BackupSpace() int64 {
	space := charge(c.LayerSpace())
	for _, m := range c.Mounts {
		space += charge(m.Size)
	}
	return space
}

// admitCopy keeps the temporary copies of a project's running backups within the size of its disk quota. A copy outlives
// its container, so destroying containers would otherwise allow any number of them.
func (b Backups) admitCopy(op *Operation, c *Container) error {
	if !b.s.HasDiskQuota(c.Project) {
		return nil
	}
	var others int64
	for _, o := range b.Active() {
		if o.Kind == OpBackup && o.Backup.Project == ProjectName(c.Project) {
			others += o.Task.Bytes
		}
	}
	if op.Task.Bytes = c.BackupSpace(); others > 0 && others+op.Task.Bytes > b.s.Project(c.Project).Quota.Disk {
		return Refuse(ErrLocked, "the running backups of project %s already hold copies of %s of disks, and its disk quota "+
			"allows no more; try again when they have finished", ProjectName(c.Project), Bytes(others))
	}
	return nil
}

// defaultBackupFactor is the backup quota of a project that has none, as a multiple of its disk quota.
const defaultBackupFactor = 3

// BackupQuota returns the bytes of backups in one target at which the project's users can make no more; 0: no limit.
func (p *Project) BackupQuota() int64 { return cmp.Or(p.Backups, defaultBackupFactor*p.Quota.Disk) }

// Space returns the bytes that a template counts in the disk quota.
func (t *Template) Space() int64 { return charge(max(t.Size, t.Unpacked)) }

// DigestsRemovedSince returns the digests of the templates that an earlier state had and this one lacks.
func (s *State) DigestsRemovedSince(old *State) (removed []string) {
	for _, m := range [][2]map[string]*Template{{old.templates, s.templates}, {old.replaced, s.replaced}} {
		for key, t := range m[0] {
			if m[1][key] != t && s.TemplateByDigest(t.Digest) == nil {
				removed = append(removed, t.Digest)
			}
		}
	}
	return removed
}
