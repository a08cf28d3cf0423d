package cluster

import (
	"path"
	"slices"
	"time"
)

// Volume is a named directory that outlives its containers. By default, one container at a time may write to it.
type Volume struct {
	Name    string `json:"name"`
	Project string `json:"project,omitempty"` // empty: the default project
	// Source is an absolute path on one host or on all. For a managed volume it is instead a unique name without a
	// slash: the hosts store the data, and it migrates with its container.
	Source      string `json:"source"`
	Host        string `json:"host,omitempty"` // empty: shared storage, or a managed volume without data yet
	MultiWriter bool   `json:"many,omitempty"` // allow several writers
	// Size limits a managed volume, in bytes; 0 means no limit. The writing container reserves it on its host.
	Size        int64       `json:"size,omitempty"`
	StaleWriter StaleWriter `json:"kept,omitzero"` // a removed container that may still write to it

	// The remaining fields apply only to managed volumes.
	Device      int       `json:"device,omitempty"` // unique, from 1 up; it selects the device number of the files
	Created     time.Time `json:"created,omitzero"`
	Generation  uint64    `json:"generation,omitempty"`   // incremented by every migration
	HasData     bool      `json:"has_data,omitempty"`     // its data was created, so missing data is an error
	LostWith    string    `json:"lost_with,omitempty"`    // the removed host that had its data
	AdoptedFrom string    `json:"adopted_from,omitempty"` // ID of the orphan that it was adopted from

	Storage string `json:"storage,omitempty" since:"3"` // the storage pool; empty: LocalStorage
}

// StaleWriter is a container that was removed with its host but may still be running there.
type StaleWriter struct {
	Container string `json:"container,omitempty"` // as returned by Container.Ref
	Host      string `json:"host,omitempty"`
	Key       string `json:"key,omitempty"` // of the host, because the name may be reused
}

// Managed reports whether the hosts store the volume's data and migrate it with its container.
func (v *Volume) Managed() bool { return !path.IsAbs(v.Source) }

// MountsVolume reports whether the container mounts a volume (for writing, if writes is set).
func (c *Container) MountsVolume(v *Volume, writes bool) bool {
	return c.Project == v.Project &&
		slices.ContainsFunc(c.Mounts, func(m Mount) bool { return m.Volume == v.Name && !(writes && m.ReadOnly) })
}

// OwnVolumesLevel is the feature level of Container.OwnVolumes.
const OwnVolumesLevel Level = 3

// MarkVolumes sets DropsVolumes in a container that is being destroyed, if the user has asked for that or if it has
// --rm.
func (c *Container) MarkVolumes(asked bool) {
	if len(c.OwnVolumes) > 0 && (asked || c.Remove) {
		c.DropsVolumes = true
	}
}

// Drops reports whether the deletion of the container is to delete a volume too.
func (c *Container) Drops(v *Volume) bool {
	return c.DropsVolumes && slices.Contains(c.OwnVolumes, v.Source) && c.MountsVolume(v, false)
}
