package api

import (
	"time"

	"github.com/vzcluster/vzcluster/cluster"
)

// CachedLayer is the private layer of a container that has migrated away. The source keeps it for a while in case the
// container returns.
type CachedLayer struct {
	Container int       `json:"container"`
	Host      string    `json:"host"`
	Disk      int64     `json:"disk"` // bytes
	Since     time.Time `json:"since"`
}

// MigrateRequest migrates a container.
type MigrateRequest struct {
	To   string `json:"to,omitempty"`   // empty: the scheduler chooses
	Mode string `json:"mode,omitempty"` // live (default), near-live, offline, auto
	// MaxDowntimeMS limits the downtime; 0: no limit. The migration is refused if the predicted downtime is longer, and
	// aborted if the limit is exceeded before the commit.
	MaxDowntimeMS int64 `json:"max_downtime_ms,omitempty"`
	CheckOnly     bool  `json:"check_only,omitempty"`
	Force         bool  `json:"force,omitempty"` // kill exec sessions that block the migration
	// Storage is the storage pool that the layer, the snapshots and the container's own volumes move to. With it, an
	// empty To means the container's host.
	Storage string `json:"storage,omitempty"`
}

// LeaderChoosesMode reports whether the leader picks the mode. If Mode is empty, it only picks a live mode.
func (r MigrateRequest) LeaderChoosesMode() bool { return r.Mode == "" || r.Mode == ModeAuto }

// ModeAuto migrates live, or near-live if something blocks a live migration.
const ModeAuto = "auto"

// Modes returns the valid values of MigrateRequest.Mode.
func Modes() []string { return append(cluster.Modes(), ModeAuto) }

// PreflightResult says whether a container can be migrated live.
type PreflightResult struct {
	OK       bool      `json:"ok"`
	To       string    `json:"to,omitempty"`
	Blockers []Blocker `json:"blockers"`
	RAM      int64     `json:"ram,omitempty"` // bytes of memory in use
	// Cost is the prediction for a migration to To.
	Cost cluster.MoveCost `json:"cost,omitzero"`
	// programs that can migrate, but may fail afterwards
	Warnings []string `json:"warnings,omitempty"`

	// KernelNeeds names the features of newer kernels that the processes use.
	KernelNeeds cluster.KernelFeatures `json:"kernel_needs,omitempty"`
}

// Blocker is a reason why a container cannot be migrated live.
type Blocker = cluster.Blocker
