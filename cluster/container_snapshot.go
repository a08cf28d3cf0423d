package cluster

import "time"

// Snapshot is a saved state of a container. It is stored next to the private layer and migrates with it.
type Snapshot struct {
	Name    string    `json:"name"`
	Text    string    `json:"description,omitempty"`
	Memory  bool      `json:"memory,omitempty"` // includes the memory
	Bytes   int64     `json:"bytes"`
	Digest  string    `json:"digest"` // of the layer's template
	Created time.Time `json:"created"`
	// FormerSpace is that of the container when the snapshot was created.
	FormerSpace int64 `json:"former_space,omitempty"`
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
