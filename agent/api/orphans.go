package api

import (
	"github.com/vzcluster/vzcluster/cluster"
)

// Orphan is an orphan with its place on the disk of its host.
type Orphan struct {
	cluster.Orphan
	Path  string `json:"path"`
	Bytes int64  `json:"bytes"` // of disk space
}

// OrphanList holds the orphans of all hosts that answered, sorted by host and ID.
type OrphanList struct {
	Orphans []Orphan      `json:"orphans"`
	Failed  []HostFailure `json:"failed,omitempty"` // hosts that did not answer
}
