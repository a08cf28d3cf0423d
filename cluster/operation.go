package cluster

import "time"

// OperationKind identifies what a multi-step operation does.
type OperationKind string

// The kinds of operation.
const (
	OpMigrate     OperationKind = "migrate"
	OpDrain       OperationKind = "drain"
	OpConsolidate OperationKind = "consolidate"
	OpRebalance   OperationKind = "rebalance"
	OpPreempt     OperationKind = "preempt"  // frees capacity for a waiting container of higher priority
	OpMaintain    OperationKind = "maintain" // for each host in turn: drain, run a hook, migrate back
)

// OperationStatus is the progress of an operation.
type OperationStatus string

// The statuses of an operation. The last three are final.
const (
	OpProposed  OperationStatus = "proposed" // a plan that awaits approval
	OpRunning   OperationStatus = "running"
	OpPaused    OperationStatus = "paused"    // a plan that starts no new moves
	OpCommitted OperationStatus = "committed" // a migration that is committed but not finished
	OpDone      OperationStatus = "done"
	OpFailed    OperationStatus = "failed"
	OpAborted   OperationStatus = "aborted"
)

// Operation records a multi-step change, so that a restarted agent or a new leader can finish it or roll it back.
type Operation struct {
	ID         string          `json:"id"`
	Kind       OperationKind   `json:"kind"`
	Status     OperationStatus `json:"status"`
	Container  int             `json:"container,omitempty"`  // migrate; preempt: the waiting container
	Generation uint64          `json:"generation,omitempty"` // migrate: the generation on the source
	From       string          `json:"from,omitempty"`
	To         string          `json:"to,omitempty"`
	Mode       string          `json:"mode,omitempty"` // migrate: one of Modes
	// MaxDowntimeMS limits the downtime; 0 means no limit. The migration is refused if the prediction is higher, and
	// aborted if the limit is exceeded before the commit.
	MaxDowntimeMS int64         `json:"max_downtime_ms,omitempty"`
	Force         bool          `json:"force,omitempty"`   // migrate: terminate exec sessions
	Volumes       []string      `json:"volumes,omitempty"` // migrate: sources of the volumes that migrate too
	Parent        string        `json:"parent,omitempty"`
	Why           string        `json:"why,omitempty"`
	Host          string        `json:"host,omitempty"`      // drain; preempt: where capacity is freed
	Steps         []Move        `json:"steps,omitempty"`     // plan: its moves
	Parallel      int           `json:"width,omitempty"`     // plan: concurrent moves; 0 means 1
	Partial       bool          `json:"partial,omitempty"`   // plan: skip containers that cannot be migrated
	Automatic     bool          `json:"automatic,omitempty"` // plan: created by the cluster, not by a user
	Standbys      []StandbyMove `json:"standbys,omitempty"`  // plan: what it does with standbys after its steps
	Freed         []string      `json:"freed,omitempty"`     // plan: hosts that it empties
	Kept          []string      `json:"kept,omitempty"`      // plan: what it skips, and why
	Park          bool          `json:"park,omitempty"`      // plan: power off the freed hosts
	Leave         bool          `json:"leave,omitempty"`     // drain: remove the host afterwards
	Maintenance   *Maintenance  `json:"round,omitempty"`     // maintain
	Error         string        `json:"error,omitempty"`
	Refused       bool          `json:"refused,omitempty"` // aborted by a preflight or a policy, not by a fault
	Started       time.Time     `json:"started"`
	Ended         time.Time     `json:"ended,omitzero"`
	Result        *MoveResult   `json:"result,omitempty"`
	Restarted     bool          `json:"restarted,omitempty"` // migrate: a fault lost the memory, and the restart was counted
	Task          *Task         `json:"task,omitempty"`      // task: its parameters
	Backup        *BackupJob    `json:"backup,omitempty"`    // of an operation on backups

	// CheckpointFailed is set if a migration was aborted because its dump or restore failed.
	CheckpointFailed bool `json:"checkpoint_failed,omitempty"`
	// Offline lets a plan restart containers that cannot be migrated live.
	Offline bool `json:"offline,omitempty"`
}

// Final reports whether the operation has ended.
func (o *Operation) Final() bool {
	return o.Status == OpDone || o.Status == OpFailed || o.Status == OpAborted
}
