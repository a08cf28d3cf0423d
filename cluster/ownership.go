package cluster

import "time"

// Stamp identifies whose data a directory on a host holds. A stamp without Cluster stands for a directory that has no
// ownership record.
type Stamp struct {
	Cluster   string `json:"cluster,omitempty"`   // Settings.ID
	Container int    `json:"container,omitempty"` // CTID; 0 for a volume
	Volume    string `json:"volume,omitempty"`    // Volume.Source; empty for a container
	// Created is the creation time of the container or volume. It tells apart those that had the same CTID or source.
	Created    time.Time `json:"created,omitzero"`
	Generation uint64    `json:"generation,omitempty"`
	// Incoming marks the copy on the target of a migration that was not committed when the stamp was written.
	// Generation is then the source's.
	Incoming bool     `json:"incoming,omitempty"`
	Role     CopyRole `json:"role,omitempty"`
	// Version is set in the stamp of a stored copy, and never in the replicated state.
	Version Version `json:"version,omitempty"`
}

// Same reports whether two stamps name the same container or volume, in any generation.
func (st Stamp) Same(o Stamp) bool {
	sameName := st.Cluster == o.Cluster && st.Container == o.Container && st.Volume == o.Volume
	return sameName && st.Created.Equal(o.Created)
}

// SupersededBy reports whether the state has given the data of this copy to the owner with the other stamp. Only Covers
// says whether that owner still has it.
func (st Stamp) SupersededBy(owner Stamp) bool {
	if !st.Same(owner) {
		return false
	}
	uncommitted := st.Incoming && owner.Generation == st.Generation
	return owner.Generation > st.Generation || uncommitted
}

// OwnerRecord is stored with each layer and volume. It holds all that is needed to adopt the data in any cluster.
type OwnerRecord struct {
	Stamp
	Settings  *Container `json:"settings,omitempty"`  // nil for a volume
	Volumes   []Volume   `json:"volumes,omitempty"`   // those that the container mounts, or the volume itself
	Templates []Template `json:"templates,omitempty"` // of the container and its snapshots
	// Storage is the storage pool in which a disk without a record was found.
	Storage string `json:"storage,omitempty" since:"3"`
}

// Disposition says what a host does with a directory.
type Disposition string

// The dispositions.
const (
	KeepData   Disposition = "keep"   // the host or a migration needs it
	DeleteData Disposition = "delete" // a user deleted it, or a newer copy is proven to exist
	OrphanData Disposition = "orphan" // it may have writes that no other copy has
	AwaitProof Disposition = "await"  // it stays where it is until the owner proves that it has a newer copy
)

// Ruling is a disposition with its reason, for display.
type Ruling struct {
	Disposition Disposition `json:"disposition"`
	Reason      string      `json:"reason,omitempty"`
	FailedOver  time.Time   `json:"failed_over,omitzero"` // see Orphan.FailedOver
	Holder      string      `json:"holder,omitempty"`     // the host whose answer Given needs
}
