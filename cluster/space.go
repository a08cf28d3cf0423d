package cluster

import "cmp"

// LayerSpace returns the bytes that the private layer counts on its host and in quotas. A lowered limit counts only
// once the layer has shrunk, and no snapshot can bring back the larger disk image.
func (c *Container) LayerSpace() int64 {
	space := max(c.Limits.DiskSpace(), c.FormerSpace)
	for _, snap := range c.Snapshots {
		space = max(space, snap.FormerSpace)
	}
	return space
}

// memorySpace returns the bytes that the memory of a container counts in the disk quota while it is saved.
func (c *Container) memorySpace() int64 {
	if c.Desired != WantSuspended && c.State != Suspended && c.SavedMemory == 0 {
		return Charge(c.Sleep.Bytes)
	}
	return max(Charge(c.Limits.RAM)+Charge(c.Limits.Swap), Charge(c.SavedMemory))
}

// BackupSpace returns the most bytes that the files in a backup of the container take.
func (c *Container) BackupSpace() int64 {
	space := Charge(c.LayerSpace())
	for _, m := range c.Mounts {
		space += Charge(m.Size)
	}
	return space
}

// defaultBackupFactor is the backup quota of a project that has none, as a multiple of its disk quota.
const defaultBackupFactor = 3

// BackupQuota returns the bytes of backups in one target at which the project's users can make no more; 0: no limit.
func (p *Project) BackupQuota() int64 { return cmp.Or(p.Backups, defaultBackupFactor*p.Quota.Disk) }

// Space returns the bytes that a template counts in the disk quota.
func (t *Template) Space() int64 { return Charge(max(t.Size, t.Unpacked)) }
