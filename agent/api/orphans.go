package api

import (
	"time"

	"github.com/vzcluster/vzcluster/cluster"
)

// Orphan describes data on a host that no container or volume of the cluster uses.
type Orphan struct {
	ID         string      `json:"id"`   // unique in the cluster
	Name       string      `json:"name"` // of the former container or volume
	Host       string      `json:"host"`
	Reason     string      `json:"reason"`
	Since      time.Time   `json:"since"`
	Suspended  bool        `json:"suspended,omitempty"` // it includes the memory of a suspended container
	Record     OwnerRecord `json:"record"`
	Path       string      `json:"path"`                 // on its host
	Bytes      int64       `json:"bytes"`                // disk space
	FailedOver time.Time   `json:"failed_over,omitzero"` // when the failover that left it behind was committed
	// when its host deletes it if the agent keeps running; zero: never
	Expires time.Time `json:"expires,omitzero"`
}

// OwnerRecord describes the container or volume that an orphan belonged to.
type OwnerRecord struct {
	cluster.Stamp
	Settings  *Container `json:"settings,omitempty"`  // nil for a volume
	Volumes   []Volume   `json:"volumes,omitempty"`   // those that the container mounts, or the volume itself
	Templates []Template `json:"templates,omitempty"` // of the container and its snapshots
}

// NewOrphan converts a stored orphan that occupies the given bytes at path.
func NewOrphan(o *cluster.Orphan, path string, bytes int64) Orphan {
	record := OwnerRecord{Stamp: o.Record.Stamp, Settings: optionalContainer(o.Record.Settings)}
	for _, v := range o.Record.Volumes {
		record.Volumes = append(record.Volumes, NewVolume(&v))
	}
	for _, t := range o.Record.Templates {
		record.Templates = append(record.Templates, NewTemplate(&t))
	}
	return Orphan{o.ID, o.Name, o.Host, o.Reason, o.Since, o.Suspended, record, path, bytes, o.FailedOver, time.Time{}}
}

// IsVolume reports whether the orphan was a volume rather than a container.
func (o *Orphan) IsVolume() bool { return o.Record.Volume != "" }

// OrphanList holds the orphans of all hosts that answered, sorted by host and ID.
type OrphanList struct {
	Orphans []Orphan      `json:"orphans"`
	Failed  []HostFailure `json:"failed,omitempty"` // hosts that did not answer
}

// Adoption is the result of adopting an orphan.
type Adoption struct {
	Container *Container `json:"container,omitempty"` // nil if the orphan was a volume
	Volumes   []Volume   `json:"volumes,omitempty"`   // adopted with the container, or the volume itself
	Notes     []string   `json:"notes,omitempty"`     // settings that could not be kept
}

// NewAdoption converts the result of state.AdoptOrphan.
func NewAdoption(a *cluster.Adoption) Adoption {
	return Adoption{optionalContainer(a.Container), ConvertAll(a.Volumes, NewVolume), a.Notes}
}

func optionalContainer(c *cluster.Container) *Container {
	if c == nil {
		return nil
	}
	converted := NewContainer(c)
	return &converted
}
