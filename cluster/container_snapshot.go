package cluster

import (
	"slices"
	"time"
)

// Snapshot is a saved state of a container. It is stored next to the private layer and migrates with it.
type Snapshot struct {
	Name     string        `json:"name"`
	Text     string        `json:"description,omitempty"`
	Memory   bool          `json:"memory,omitempty"` // includes the memory
	Bytes    int64         `json:"bytes"`
	Digest   string        `json:"digest"` // of the layer's template
	Created  time.Time     `json:"created"`
	Settings *FileSettings `json:"settings,omitempty"` // may hold secrets; nil: only the digest is known
	// FormerSpace is that of the container when the snapshot was created.
	FormerSpace int64  `json:"former_space,omitempty"`
	Schedule    string `json:"schedule,omitempty"`          // that took it; empty: a user did
	Expires     Moment `json:"expires,omitempty" since:"3"` // when a temporary snapshot is deleted
	// Volumes has one mount for each volume that the snapshot holds. Its Source identifies the volume.
	Volumes []Mount `json:"volumes,omitempty"`
}

// FileSettings are the settings of a container that belong to its files, because other values may not work with them.
// A snapshot keeps them. Addresses, mounts and privileges are not among them: others may have been given those since.
type FileSettings struct {
	Template    string      `json:"template"`
	Application Application `json:"application,omitzero"`
	Hostname    string      `json:"hostname"`
	Disk        int64       `json:"disk"` // this and the following are as in Limits
	Files       int64       `json:"files,omitempty"`
	SoftDisk    int64       `json:"disk_soft,omitempty"`
	SoftFiles   int64       `json:"files_soft,omitempty"`

	RootLogin RootLogin `json:"root_login,omitzero"`
}

// AtSnapshot returns a copy of the container with the settings that belong to the files of a snapshot.
func (c *Container) AtSnapshot(snap *Snapshot) *Container {
	ct := *c
	ct.Digest = snap.Digest
	if f := snap.Settings; f != nil {
		ct.Template = f.Template
		ct.Application = f.Application
		ct.Hostname = f.Hostname
		ct.RootLogin = f.RootLogin
		ct.Limits.Disk = f.Disk
		ct.Limits.Files = f.Files
		ct.Limits.SoftDisk = f.SoftDisk
		ct.Limits.SoftFiles = f.SoftFiles
	}
	return &ct
}

// WrittenVolumes returns one mount for each managed volume that the container may write to. Snapshots and clones copy
// these volumes.
func (c *Container) WrittenVolumes() []Mount { return c.CopiedVolumes(nil) }

// CloneCopies reports whether a clone gets a copy of the volume of a mount. It shares one that it only reads with an
// original that is pinned, because a shared volume cannot migrate.
func (c *Container) CloneCopies(m Mount) bool {
	return m.Managed() && (!m.ReadOnly || c.Rules.Pinned == "")
}

// CopiedVolumes is WrittenVolumes with the read-only volumes that have one of the sources.
func (c *Container) CopiedVolumes(sources []string) (volumes []Mount) {
	for _, m := range c.Mounts {
		isCopied := !m.ReadOnly || slices.Contains(sources, m.Source)
		if m.Managed() && isCopied && !slices.ContainsFunc(volumes, m.SameSource) {
			volumes = append(volumes, m)
		}
	}
	return volumes
}

// ClonedVolumes returns the volumes that a clone task can copy. Own is the clone's OwnVolumes.
func (c *Container) ClonedVolumes(t *Task, own []string) []Mount {
	current := c.CopiedVolumes(own)
	snap := c.Snapshot(t.Snapshot)
	if snap == nil {
		return current
	}
	if extra := c.Snapshot(t.VolumesFrom); extra != nil {
		current = slices.Clone(extra.Volumes)
	}
	onlyRead := slices.DeleteFunc(current, func(m Mount) bool { return !m.ReadOnly || snap.HasVolume(m.Source) })
	return slices.Concat(snap.Volumes, onlyRead)
}

// MountsAt returns the mounts that belong to the files of the named snapshot: its volumes, and the current mounts that
// no snapshot holds. Without such a snapshot, it returns a copy of the current mounts.
func (c *Container) MountsAt(snapshot string) []Mount {
	snap := c.Snapshot(snapshot)
	if snap == nil {
		return slices.Clone(c.Mounts)
	}
	mounts := slices.Clone(snap.Volumes)
	for _, m := range c.Mounts {
		covered := slices.ContainsFunc(snap.Volumes, func(v Mount) bool { return v.Path == m.Path })
		addedSince := slices.ContainsFunc(c.WrittenVolumes(), m.SameSource) &&
			!slices.ContainsFunc(snap.Volumes, m.SameSource)
		if !covered && !addedSince {
			mounts = append(mounts, m)
		}
	}
	return mounts
}

// RestoredVolumes returns the volumes that a switch to the snapshot restores.
func (s *Snapshot) RestoredVolumes(t *Task) []Mount {
	return slices.DeleteFunc(slices.Clone(s.Volumes),
		func(m Mount) bool { return slices.Contains(t.SkipVolumes, m.Volume) })
}

// AfterSwitch returns a copy of the container with the settings and the sizes of volumes that a switch restores.
func (c *Container) AfterSwitch(t *Task) *Container {
	snap := c.Snapshot(t.Snapshot)
	ct := c.AtSnapshot(snap)
	restored := snap.RestoredVolumes(t)
	ct.Mounts = slices.Clone(ct.Mounts)
	for i, m := range ct.Mounts {
		if j := slices.IndexFunc(restored, m.SameSource); j >= 0 {
			ct.Mounts[i].Size = restored[j].Size
		}
	}
	return ct
}

// MaxSnapshots limits the snapshots of one container.
const MaxSnapshots = 64

// Snapshot returns the named snapshot, or nil.
func (c *Container) Snapshot(name string) *Snapshot {
	for i := range c.Snapshots {
		if c.Snapshots[i].Name == name {
			return &c.Snapshots[i]
		}
	}
	return nil
}

// HasVolume reports whether the snapshot holds a copy of the volume with a source.
func (s *Snapshot) HasVolume(source string) bool {
	return slices.ContainsFunc(s.Volumes, Mount{Source: source}.SameSource)
}
