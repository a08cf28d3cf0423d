package api

import (
	"slices"
	"time"

	"github.com/vzcluster/vzcluster/cluster"
)

// Snapshot describes a saved state of a container.
type Snapshot struct {
	Name    string    `json:"name"`
	Text    string    `json:"description,omitempty"`
	Memory  bool      `json:"memory,omitempty"` // includes the memory
	Bytes   int64     `json:"bytes"`
	Digest  string    `json:"digest"` // of the layer's template
	Created time.Time `json:"created"`
	Volumes []string  `json:"volumes,omitempty"` // names of the volumes that it holds
	// Schedule is the schedule that took it and may delete it; empty: a user took it.
	Schedule string `json:"schedule,omitempty"`
}

// newSnapshots omits the settings of the snapshots, which hold the values of environment variables.
func newSnapshots(stored []cluster.Snapshot) (all []Snapshot) {
	for _, s := range stored {
		var volumes []string
		for _, m := range s.Volumes {
			volumes = append(volumes, m.Volume)
		}
		all = append(all, Snapshot{s.Name, s.Text, s.Memory, s.Bytes, s.Digest, s.Created, volumes, s.Schedule})
	}
	return all
}

// TaskRequest says how long to wait for a disk task, such as a snapshot. The container stays locked until the task
// finishes, even if the wait times out.
type TaskRequest struct {
	Wait Duration `json:"timeout,omitempty"` // how long to wait for the result; 0: ten minutes
}

// SwitchRequest restores a container to a snapshot.
type SwitchRequest struct {
	TaskRequest
	DiscardMemory bool `json:"discard_memory,omitempty"` // use only the snapshot's disk
	// names of the snapshot's volumes that keep their current files
	SkipVolumes []string `json:"skip_volumes,omitempty"`
}

// SnapshotRequest creates a snapshot.
type SnapshotRequest struct {
	TaskRequest
	Name   string `json:"name,omitempty"` // empty: derived from the time
	Text   string `json:"description,omitempty"`
	Memory bool   `json:"memory,omitempty"` // include the memory of the running container
	// MaxDowntimeMS limits the freeze for the memory; 0: no limit. The request is refused if the predicted freeze is
	// longer, and given up when the freeze reaches the limit.
	MaxDowntimeMS int64 `json:"max_downtime_ms,omitempty"`
}

// CheckMaxDowntime validates the MaxDowntimeMS of a snapshot or of clones.
func CheckMaxDowntime(ms int64, withMemory bool) error {
	switch {
	case ms < 0:
		return Errorf(CodeUsage, "", "invalid maximum downtime %d ms: must be at least 1 ms", ms)
	case ms > 0 && !withMemory:
		return Errorf(CodeUsage, "add --memory, or omit --max-downtime", "only a copy with memory has a downtime limit")
	}
	return nil
}

// CloneRequest copies a container to a new one on the same host.
// The managed volumes that it writes to are copied too.
type CloneRequest struct {
	TaskRequest
	ID          int               `json:"id,omitempty"`   // 0: the next free one
	Name        string            `json:"name,omitempty"` // empty: ct<ID>
	Hostname    string            `json:"hostname,omitempty"`
	IP          string            `json:"ip,omitempty"`
	Labels      map[string]string `json:"labels,omitempty"`   // added to the original's
	Snapshot    string            `json:"snapshot,omitempty"` // empty: the current state
	Start       bool              `json:"start,omitempty"`
	MountFields                   // added to the original's, replacing those with the same path
	MountDel    []string          `json:"unbind,omitempty"` // paths of the original's mounts to leave out
	// Storage is the storage pool of the clone and of its new volumes. If it is empty, each is beside its original.
	Storage string         `json:"storage,omitzero"`
	Remove  bool           `json:"rm,omitempty"`
	Expires cluster.Moment `json:"expires,omitempty"`

	Ports []cluster.PublishedPort `json:"publish,omitempty"` // those of the original are not cloned
}

// ClonesRequest makes several clones at once, on the hosts that the scheduler chooses.
type ClonesRequest struct {
	Clone   CloneRequest `json:"clone"`             // with several, the name is followed by -1, -2 and so on
	Count   int          `json:"count,omitempty"`   // 0: one
	Host    string       `json:"host,omitempty"`    // for all of them
	Project string       `json:"project,omitempty"` // of the clones; empty: that of the original
	// Memory continues the original's processes in the clones. Restart names services of systemd to restart there.
	Memory  bool     `json:"memory,omitempty"`
	Restart []string `json:"restart,omitempty"`
	// MaxDowntimeMS limits the freeze of the original, as in a SnapshotRequest.
	MaxDowntimeMS int64 `json:"max_downtime_ms,omitempty"`
}

// Timeout returns how long the request waits.
func (r TaskRequest) Timeout() time.Duration {
	if r.Wait <= 0 {
		return 10 * time.Minute
	}
	return time.Duration(r.Wait)
}

// Inherited returns the mounts that the clone takes from the original, or from its snapshot.
func (r CloneRequest) Inherited(original *cluster.Container) []cluster.Mount {
	return slices.DeleteFunc(original.MountsAt(r.Snapshot), func(m cluster.Mount) bool {
		return slices.Contains(r.MountDel, m.Path) ||
			slices.ContainsFunc(r.Mounts(), func(o cluster.Mount) bool { return o.Path == m.Path })
	})
}

// ReinstallRequest resets a container's files to a template.
type ReinstallRequest struct {
	TaskRequest
	Template string   `json:"template,omitempty"` // empty: the newest version of its template
	Keep     []string `json:"keep,omitempty"`     // paths in the container to preserve

	RootAccess // for the new files; those of the creation do not apply again
}
