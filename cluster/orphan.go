package cluster

import "time"

// AdoptOptions are a user's choices for an adoption. The zero value keeps everything.
type AdoptOptions struct {
	Name          string   `json:"name,omitempty"`
	ID            int      `json:"id,omitempty"`             // CTID
	Template      string   `json:"template,omitempty"`       // only for a container without an ownership record
	Unbind        []string `json:"unbind,omitempty"`         // mounts to leave out, by their paths inside
	DiscardMemory bool     `json:"discard_memory,omitempty"` // of a suspended container and of snapshots
}

// Orphan is the directory of a container or volume that a host keeps although no container or volume of the cluster
// uses it. Only a user deletes one, unless a failover left it.
type Orphan struct {
	ID        string      `json:"id"`   // unique in the cluster
	Name      string      `json:"name"` // of the former container or volume
	Host      string      `json:"host"`
	Reason    string      `json:"reason"`
	Since     time.Time   `json:"since"`
	Suspended bool        `json:"suspended,omitempty"` // it includes the memory of a suspended container
	Record    OwnerRecord `json:"record"`
	// FailedOver is the time of the failover that left this copy behind, or zero. Such an orphan expires.
	FailedOver time.Time `json:"failed_over,omitzero"`
}

// IsVolume reports whether the orphan is a volume and not a container.
func (o *Orphan) IsVolume() bool { return o.Record.Volume != "" }

// Project returns the project of the former container or volume, in its stored form.
func (o *Orphan) Project() string {
	switch r := o.Record; {
	case r.Settings != nil:
		return r.Settings.Project
	case len(r.Volumes) > 0:
		return r.Volumes[0].Project
	}
	return ""
}

// Adoption is the result of AdoptOrphan.
type Adoption struct {
	Container *Container `json:"container,omitempty"` // nil if the orphan was a volume
	Volumes   []*Volume  `json:"volumes,omitempty"`   // adopted with it, or instead of it
	Notes     []string   `json:"notes,omitempty"`     // settings that could not be kept
}
