package api

import (
	"time"

	"github.com/vzcluster/vzcluster/cluster"
)

// Operation describes a migration, a plan, a task on a container, or an operation on backups.
type Operation struct {
	ID            string                  `json:"id"`
	Kind          cluster.OperationKind   `json:"kind"`
	Status        cluster.OperationStatus `json:"status"`
	Container     int                     `json:"container,omitempty"`  // the migrated container, or the one that a preemption is for
	Generation    uint64                  `json:"generation,omitempty"` // migration: the generation that it commits
	From          string                  `json:"from,omitempty"`
	To            string                  `json:"to,omitempty"`
	Mode          string                  `json:"mode,omitempty"`            // migration: one of cluster.Modes
	MaxDowntimeMS int64                   `json:"max_downtime_ms,omitempty"` // see MigrateRequest
	Force         bool                    `json:"force,omitempty"`           // migration: exec sessions are killed
	Volumes       []string                `json:"volumes,omitempty"`         // migration: Source of each volume that migrates too
	Parent        string                  `json:"parent,omitempty"`
	Why           string                  `json:"why,omitempty"`
	Host          string                  `json:"host,omitempty"`        // the host that a drain or preemption frees
	Steps         []cluster.Move          `json:"steps,omitempty"`       // plan: its migrations
	Parallel      int                     `json:"parallel,omitempty"`    // plan: concurrent migrations; 0 means 1
	Partial       bool                    `json:"partial,omitempty"`     // plan: skip containers that cannot be migrated
	Automatic     bool                    `json:"automatic,omitempty"`   // plan: started by the cluster, not by a user
	Standbys      []cluster.StandbyMove   `json:"standbys,omitempty"`    // plan: what it does with standbys after its migrations
	Freed         []string                `json:"freed,omitempty"`       // plan: hosts that are empty afterwards
	Kept          []string                `json:"kept,omitempty"`        // plan: what it leaves in place, and why
	Park          bool                    `json:"park,omitempty"`        // plan: power off the freed hosts
	Leave         bool                    `json:"leave,omitempty"`       // drain: remove the host afterwards
	Maintenance   *cluster.Maintenance    `json:"maintenance,omitempty"` // state of a rolling maintenance
	Error         string                  `json:"error,omitempty"`
	Refused       bool                    `json:"refused,omitempty"` // aborted by a preflight check or a policy, not by a fault
	Started       time.Time               `json:"started"`
	Ended         time.Time               `json:"ended,omitzero"`
	Result        *cluster.MoveResult     `json:"result,omitempty"`
	Restarted     bool                    `json:"restarted,omitempty"` // migration: the memory was lost and the container restarted
	Task          *cluster.Task           `json:"task,omitempty"`      // of a local operation
	Backup        *cluster.BackupJob      `json:"backup,omitempty"`    // of an operation on backups

	CheckpointFailed bool `json:"checkpoint_failed,omitempty"` // migration: aborted because the dump or restore failed
	Offline          bool `json:"offline,omitempty"`           // plan: restart containers that cannot be migrated live

	Progress *cluster.Progress `json:"progress,omitempty"` // migration, backup, restore: only on request, while its host has it
}

// NewOperation converts a stored operation.
func NewOperation(o *cluster.Operation) Operation {
	return Operation{
		ID: o.ID, Kind: o.Kind, Status: o.Status, Container: o.Container, Generation: o.Generation, From: o.From,
		To: o.To, Mode: o.Mode, MaxDowntimeMS: o.MaxDowntimeMS, Force: o.Force, Volumes: o.Volumes, Parent: o.Parent,
		Why: o.Why, Host: o.Host, Steps: o.Steps, Parallel: o.Parallel, Partial: o.Partial, Automatic: o.Automatic,
		Standbys: o.Standbys, Freed: o.Freed, Kept: o.Kept, Park: o.Park, Leave: o.Leave, Maintenance: o.Maintenance, Error: o.Error, Refused: o.Refused,
		Started: o.Started, Ended: o.Ended, Result: o.Result, Restarted: o.Restarted, Task: o.Task, Backup: o.Backup,
		CheckpointFailed: o.CheckpointFailed, Offline: o.Offline,
	}
}

// Final reports whether the operation is done, failed or aborted.
func (o *Operation) Final() bool { return (&cluster.Operation{Status: o.Status}).Final() }

// IsPlan reports whether the operation is a plan, such as a drain.
func (o *Operation) IsPlan() bool { return (&cluster.Operation{Kind: o.Kind}).IsPlan() }

// Empty reports whether a plan has neither migrations nor standbys to move.
func (o *Operation) Empty() bool { return len(o.Steps)+len(o.Standbys) == 0 }
