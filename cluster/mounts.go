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

	Storage string `json:"storage,omitempty" since:"3"` // the volume's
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
	if m.Managed() {
		dirs = dirs[1:]
	}
	for _, p := range dirs {
		belowRoot := path.IsAbs(p) && path.Clean(p) == p && p != "/"
		if !belowRoot || len(p) > 1024 || strings.ContainsAny(p, ":\n\x00") {
			return Refuse(ErrInvalid,
				"cannot mount %q: both directories must be clean absolute paths other than /, without a colon", p)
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

// Managed reports whether the mount is a managed volume.
func (m Mount) Managed() bool { return m.Volume != "" && !path.IsAbs(m.Source) }

// SameSource reports whether both mounts show the same directory or managed volume.
func (m Mount) SameSource(o Mount) bool { return m.Source == o.Source }

// LocalMount returns a mount of a directory that only the container's host has, or nil.
func (c *Container) LocalMount() *Mount {
	if i := slices.IndexFunc(c.Mounts, func(m Mount) bool { return !m.Shared && !m.Managed() }); i >= 0 {
		return &c.Mounts[i]
	}
	return nil
}

// CheckMounts validates a container's mounts. A host-local directory requires a pin to that host.
func (c *Container) CheckMounts() error {
	if len(c.Mounts) > MaxMounts {
		return Refuse(ErrInvalid, "a container can have at most %d mounts, not %d", MaxMounts, len(c.Mounts))
	}
	for i, m := range c.Mounts {
		if err := m.Check(); err != nil {
			return err
		}
		if slices.ContainsFunc(c.Mounts[:i], func(o Mount) bool { return o.Path == m.Path }) {
			return Refuse(ErrInvalid, "cannot mount two directories on %s; first use --unbind %[1]s", m.Path)
		}
	}
	m := c.LocalMount()
	switch {
	case m == nil:
	case c.Rules.Pinned == "":
		return Refuse(ErrInvalid,
			"%s is a directory on one host; choose the host with --host, or mark it as shared storage (%s)", m.Source,
			m.String()+":shared")
	case c.Host != "" && c.Rules.Pinned != c.Host:
		return Refuse(ErrInvalid, "the container mounts the directory %s of %s and must stay pinned there",
			m.Source, c.Host)
	}
	return nil
}
