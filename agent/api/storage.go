package api

import (
	"slices"
	"time"

	"github.com/vzcluster/vzcluster/cluster"
)

// StoragePool describes a place for the disks of containers and volumes. The users of a project get only the name, the
// kind and the default of those that it may use.
type StoragePool struct {
	Name    string              `json:"name"`
	Kind    cluster.StorageKind `json:"kind"`
	Source  string              `json:"source,omitempty"`  // as in its creation; omitted for local
	Shared  bool                `json:"shared,omitempty"`  // its hosts see the same disks and free space
	Default bool                `json:"default,omitempty"` // of the selected project, or of the default project
	Created time.Time           `json:"created,omitzero"`
	Hosts   []StorageHost       `json:"hosts"` // that have it, sorted by name

	// Lacking and Notes are set only in the response to a creation.
	Lacking []HostFailure `json:"lacking,omitempty"` // the hosts that were left out, and why
	Notes   []string      `json:"notes,omitempty"`
}

// StorageHost describes a storage pool on one host. Sizes are in bytes.
type StorageHost struct {
	Host      string `json:"host"`
	Alive     bool   `json:"alive"`
	Capacity  int64  `json:"capacity"`           // what disks may reserve, including overcommit
	Reserved  int64  `json:"reserved"`           // by containers, their volumes, standbys and incoming migrations
	Available int64  `json:"available"`          // measured: what disks can still take
	Reserves  bool   `json:"reserves,omitempty"` // it can reserve the space of a disk; omitted for local
	Clones    bool   `json:"clones,omitempty"`   // its snapshots are instant; omitted for local
	Fault     string `json:"fault,omitempty"`    // why it cannot be used
	Warning   string `json:"warning,omitempty"`  // what will make writes fail if it lasts
}

// StoragePoolRequest creates a storage pool, or adds hosts to the one that has this name and source.
type StoragePoolRequest struct {
	Name  string   `json:"name"`
	Dir   string   `json:"dir,omitempty"`   // an absolute path
	LVM   string   `json:"lvm,omitempty"`   // instead of dir: VG or VG/THINPOOL
	Hosts []string `json:"hosts,omitempty"` // which must all have it; empty: every host that has it

	Ceph   string `json:"ceph,omitempty"`   // instead of dir: [USER@]POOL
	Shared bool   `json:"shared,omitempty"` // all hosts see the same dir
}

// HasOneSource reports whether exactly one of Dir, LVM and Ceph is set.
func (r StoragePoolRequest) HasOneSource() bool {
	return len(slices.DeleteFunc([]string{r.Dir, r.LVM, r.Ceph}, func(source string) bool { return source == "" })) == 1
}
