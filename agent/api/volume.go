package api

import (
	"time"

	"github.com/vzcluster/vzcluster/cluster"
)

// Volume describes a named directory that containers can mount.
type Volume struct {
	Name        string `json:"name"`
	Project     string `json:"project"`
	Source      string `json:"source"`         // absolute host path, or the unique name of a volume that migrates
	Host        string `json:"host,omitempty"` // empty for shared storage, and for a migrating volume without data
	MultiWriter bool   `json:"many,omitempty"` // several containers may write to it
	Size        int64  `json:"size,omitempty"` // limit in bytes of a migrating volume; 0 for none
	// container of a removed host that may still write to it
	StaleWriter cluster.StaleWriter `json:"stale_writer,omitzero"`

	Device      int       `json:"device,omitempty"` // unique, from 1; selects the device number of the files
	Created     time.Time `json:"created,omitzero"`
	Generation  uint64    `json:"generation,omitempty"`   // increases by one with every migration
	HasData     bool      `json:"has_data,omitempty"`     // its data was created
	LostWith    string    `json:"lost_with,omitempty"`    // the removed host that had its data
	AdoptedFrom string    `json:"adopted_from,omitempty"` // ID of the orphan that it was created from

	Storage string `json:"storage,omitempty"` // the storage pool of a migrating volume; omitted for local

	Notes []string `json:"notes,omitempty"` // messages for the user about this request, one sentence each
}

// VolumeRequest creates a volume.
type VolumeRequest struct {
	Name        string `json:"name"`
	Project     string `json:"project,omitempty"` // empty: the selected project
	Source      string `json:"source,omitempty"`  // absolute host path; empty: the cluster manages the data
	Host        string `json:"host,omitempty"`    // that has the directory; empty for shared storage
	MultiWriter bool   `json:"many,omitempty"`    // several containers may write to it
	Size        int64  `json:"size,omitempty"`    // limit in bytes of a volume without a source; 0 for none
	Storage     string `json:"storage,omitzero"`  // the storage pool of such a volume; empty: the project's default
}

// VolumeResizeRequest changes the size of a volume that has no source.
type VolumeResizeRequest struct {
	Size int64 `json:"size"` // bytes; 0 for no limit, unless delta is set
	// instead of size: bytes to add to the current size, or to subtract if negative
	Delta int64 `json:"delta,omitempty"`
}

// NewVolume converts a stored volume.
func NewVolume(v *cluster.Volume) Volume {
	return Volume{
		Name: v.Name, Project: cluster.ProjectName(v.Project), Source: v.Source, Host: v.Host,
		MultiWriter: v.MultiWriter, Size: v.Size, StaleWriter: v.StaleWriter, Device: v.Device,
		Created: v.Created, Generation: v.Generation, HasData: v.HasData, LostWith: v.LostWith,
		AdoptedFrom: v.AdoptedFrom, Storage: v.Storage,
	}
}

// Managed reports whether the volume migrates with its container.
func (v *Volume) Managed() bool { return (&cluster.Volume{Source: v.Source}).Managed() }
