package api

import (
	"github.com/vzcluster/vzcluster/cluster"
)

// TaskRequest says how long to wait for a disk task, such as a snapshot. The container stays locked until the task
// finishes, even if the wait times out.
type TaskRequest struct {
	Wait Duration `json:"timeout,omitempty"` // how long to wait for the result; 0: ten minutes
}

// SwitchRequest restores a container to a snapshot.
type SwitchRequest struct {
	TaskRequest
	DiscardMemory bool `json:"discard_memory,omitempty"` // use only the snapshot's disk
}

// SnapshotRequest creates a snapshot.
type SnapshotRequest struct {
	TaskRequest
	Name   string `json:"name,omitempty"` // empty: derived from the time
	Text   string `json:"description,omitempty"`
	Memory bool   `json:"memory,omitempty"` // include the memory of the running container
}

// CloneRequest copies a container to a new one on the same host.
type CloneRequest struct {
	TaskRequest
	ID       int               `json:"id,omitempty"`   // 0: the next free one
	Name     string            `json:"name,omitempty"` // empty: ct<ID>
	Hostname string            `json:"hostname,omitempty"`
	IP       string            `json:"ip,omitempty"`
	Labels   map[string]string `json:"labels,omitempty"`   // added to the original's
	Snapshot string            `json:"snapshot,omitempty"` // empty: the current state
	Start    bool              `json:"start,omitempty"`
	MountAdd []cluster.Mount   `json:"-"`                // added to the original's, replacing those with the same path
	MountDel []string          `json:"unbind,omitempty"` // paths of the original's mounts to leave out
}

// ReinstallRequest resets a container's files to a template.
type ReinstallRequest struct {
	TaskRequest
	Template string   `json:"template,omitempty"` // empty: the newest version of its template
	Keep     []string `json:"keep,omitempty"`     // paths in the container to preserve
}
