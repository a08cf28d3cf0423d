package cluster

import (
	"cmp"
	"path"
	"slices"
	"strings"
)

// MaxMounts limits the mounts of one container.
const MaxMounts = 16

// Mount is a host directory or volume that is mounted in a container.
type Mount struct {
	Volume   string `json:"volume,omitempty"` // volume name; the state then fills in Source and Shared
	Source   string `json:"source"`           // on the host
	Path     string `json:"path"`             // inside the container
	ReadOnly bool   `json:"read_only,omitempty"`
	// Shared means that every host has the same storage, so a migration does not copy it. An unshared directory pins
	// the container to its host.
	Shared bool  `json:"shared,omitempty"`
	Size   int64 `json:"size,omitempty"`   // the volume's
	Device int   `json:"device,omitempty"` // the volume's
}

// String formats the mount as a user writes it.
func (m Mount) String() string {
	s := cmp.Or(m.Volume, m.Source) + ":" + m.Path
	if m.ReadOnly {
		s += ":ro"
	}
	if m.Shared && m.Volume == "" {
		s += ":shared"
	}
	return s
}

// Check returns ErrInvalid if the mount's paths are invalid.
func (m Mount) Check() error {
	dirs := []string{m.Source, m.Path}
	if m.managed() {
		dirs = dirs[1:]
	}
	for _, p := range dirs {
		if !path.IsAbs(p) || path.Clean(p) != p || p == "/" || len(p) > 1024 || strings.ContainsAny(p, ":\n\x00") {
			return Refuse(ErrInvalid, "cannot mount %q: both directories must be clean absolute paths other than /, without a colon", p)
		}
		for _, own := range []string{"/proc", "/sys", "/dev"} {
			if p == own || strings.HasPrefix(p, own+"/") {
				return Refuse(ErrInvalid, "%s cannot be mounted: %s belongs to the kernel", p, own)
			}
		}
	}
	for _, own := range []string{"/run", "/run/lock"} {
		if m.Path == own {
			return Refuse(ErrInvalid, "nothing can be mounted on %s: it is the container's own mount point", m.Path)
		}
	}
	return nil
}

// managed reports whether the mount is a managed volume.
func (m Mount) managed() bool { return m.Volume != "" && !path.IsAbs(m.Source) }

// localMount returns a mount of a directory that only the container's host has, or nil.
func (c *Container) localMount() *Mount {
	if i := slices.IndexFunc(c.Mounts, func(m Mount) bool { return !m.Shared && !m.managed() }); i >= 0 {
		return &c.Mounts[i]
	}
	return nil
}

// checkMounts validates a container's mounts. A host-local directory requires a pin to that host.
func (c *Container) checkMounts() error {
	if len(c.Mounts) > MaxMounts {
		return Refuse(ErrInvalid, "a container can have at most %d mounts, not %d", MaxMounts, len(c.Mounts))
	}
	for i, m := range c.Mounts {
		if err := m.Check(); err != nil {
			return err
		}
		if slices.ContainsFunc(c.Mounts[:i], func(o Mount) bool { return o.Path == m.Path }) {
			return Refuse(ErrInvalid, "cannot mount two directories on %s", m.Path)
		}
	}
	m := c.localMount()
	switch {
	case m == nil:
	case c.Rules.Pinned == "":
		return Refuse(ErrInvalid, "%s is a directory on one host; choose the host with --host, or mark it as shared storage (%s)", m.Source, m.String()+":shared")
	case c.Host != "" && c.Rules.Pinned != c.Host:
		return Refuse(ErrInvalid, "the container mounts the directory %s of %s and must stay pinned there", m.Source, c.Host)
	}
	return nil
}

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
			return Refuse(ErrInvalid, "%s has no directory mounted on %q; 'vzcluster show %s' lists its mounts", ct.Ref(), path, ct.Key())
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

// checkNoSavedMemory fails if the container has saved memory, which depends on the settings named by what.
func (c *Container) checkNoSavedMemory(what string) error {
	if c.State == Suspended || c.Desired == WantSuspended {
		return Refuse(ErrConflict, "the %s of %s cannot be changed while it is suspended: its saved memory depends on them; resume it first", what, c.Ref())
	}
	if i := slices.IndexFunc(c.Snapshots, func(s Snapshot) bool { return s.Memory }); i >= 0 {
		return Refuse(ErrConflict, "the %s of %s cannot be changed: the memory in its snapshot %q depends on them; delete the snapshot first", what, c.Ref(), c.Snapshots[i].Name)
	}
	return nil
}
