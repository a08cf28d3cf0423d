package cluster

import (
	"fmt"
	"time"
)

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

// Operation records a multi-step change, so that a restarted agent or a new leader can finish it or roll it back. It
// has the payload of its kind, and the others are zero: a Migration, a Plan, a Task or a BackupJob.
type Operation struct {
	ID         string          `json:"id"`
	Kind       OperationKind   `json:"kind"`
	Status     OperationStatus `json:"status"`
	Container  int             `json:"container,omitempty"`  // that it works on, or that a preemption is for
	Generation uint64          `json:"generation,omitempty"` // of that container when the operation began
	From       string          `json:"from,omitempty"`       // the host that owned that container then
	Parent     string          `json:"parent,omitempty"`     // ID of the operation that it is a step of
	Why        string          `json:"why,omitempty"`
	Error      string          `json:"error,omitempty"`
	Failure    Failure         `json:"failure,omitempty" since:"3"` // the code of Error, if any
	// aborted by a preflight or a policy, not by a fault
	Refused bool      `json:"refused,omitempty"`
	Started time.Time `json:"started"`
	Ended   time.Time `json:"ended,omitzero"`
	// snapshot, clone: the longest time for which the container was frozen, or its writes waited
	PauseMS int64 `json:"pause_ms,omitempty" since:"3"`
	// task that saves memory: the freeze that was predicted just before it
	PredictedPauseMS int64 `json:"predicted_pause_ms,omitempty" since:"3"`

	Migration
	Plan
	Task   *Task      `json:"task,omitempty"`   // of a local operation
	Backup *BackupJob `json:"backup,omitempty"` // of an operation on backups
}

// Migration is the payload of an operation of kind OpMigrate. One of kind OpMoveStorage has it too, without To.
type Migration struct {
	To   string `json:"to,omitempty"`   // migration: the target host
	Mode string `json:"mode,omitempty"` // migration: one of Modes
	// MaxDowntimeMS limits the downtime; 0 means no limit. The migration is refused if the prediction is higher, and
	// aborted if the limit is exceeded before the commit. Snapshots and clones with memory have it too.
	MaxDowntimeMS int64       `json:"max_downtime_ms,omitempty"`
	Force         bool        `json:"force,omitempty"`   // migration: exec sessions are killed
	Volumes       []string    `json:"volumes,omitempty"` // migration: sources of the volumes that migrate too
	Result        *MoveResult `json:"result,omitempty"`
	// Storage names the storage pool that the layer and the volumes move to. If it is empty, each stays in its own.
	Storage string `json:"storage,omitempty" since:"3"`
	// Relief lets a migration exceed the CPU and memory that the target has not reserved. The leader sets it to relieve
	// a host that runs short, if the target has that much really free.
	Relief bool `json:"relief,omitzero"`
	// migration: the memory was lost, and the restart was counted
	Restarted bool `json:"restarted,omitempty"`
	// CheckpointFailed is set if a migration was aborted because its dump or restore failed.
	CheckpointFailed bool `json:"checkpoint_failed,omitempty"`
	// the mode was chosen for a container without processes, so the migration does not begin if it has started since
	IfInactive bool `json:"if_inactive,omitempty" since:"3"`
}

// Plan is the payload of an operation that consists of migrations, such as a drain.
type Plan struct {
	Host        string        `json:"host,omitempty"`        // that a drain or a preemption frees
	Steps       []Move        `json:"steps,omitempty"`       // plan: its migrations
	Parallel    int           `json:"parallel,omitempty"`    // plan: concurrent migrations; 0 means 1
	Partial     bool          `json:"partial,omitempty"`     // plan: skip containers that cannot be migrated
	Offline     bool          `json:"offline,omitempty"`     // plan: restart containers that cannot be migrated live
	Automatic   bool          `json:"automatic,omitempty"`   // plan: created by the cluster, not by a user
	Standbys    []StandbyMove `json:"standbys,omitempty"`    // plan: what it does with standbys after its steps
	Freed       []string      `json:"freed,omitempty"`       // plan: hosts that it empties
	Kept        []string      `json:"kept,omitempty"`        // plan: what it leaves in place, and why
	Park        bool          `json:"park,omitempty"`        // plan: power off the freed hosts
	Leave       bool          `json:"leave,omitempty"`       // drain: remove the host afterwards
	Maintenance *Maintenance  `json:"maintenance,omitempty"` // state of a rolling maintenance
}

// PauseNote describes PauseMS for a user. It returns "" if there was no pause.
func (o *Operation) PauseNote() string {
	if o.PauseMS == 0 {
		return ""
	}
	note := fmt.Sprintf("the %s caused a pause of %d ms", o.Kind, o.PauseMS)
	if o.PredictedPauseMS > 0 {
		note += fmt.Sprintf(" (predicted: %d ms)", o.PredictedPauseMS)
	}
	return note
}

// Final reports whether the operation has ended.
func (o *Operation) Final() bool {
	return o.Status == OpDone || o.Status == OpFailed || o.Status == OpAborted
}
