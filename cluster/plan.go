package cluster

import (
	"fmt"
	"slices"
)

// PlanKinds lists the kinds of operation that have steps.
func PlanKinds() []OperationKind {
	return []OperationKind{OpDrain, OpConsolidate, OpRebalance, OpMaintain, OpPreempt}
}

// IsPlan reports whether the operation consists of migrations.
func (o *Operation) IsPlan() bool { return slices.Contains(PlanKinds(), o.Kind) }

// Active reports whether a plan may have moves in progress.
func (o *Operation) Active() bool { return o.Status == OpRunning || o.Status == OpPaused }

// StepMigration returns the ID of the migration that step i of a plan starts. It is deterministic, so that the
// migration is found even if the step has not recorded it.
func StepMigration(plan string, i int) string { return fmt.Sprintf("%s-%d", plan, i) }

// Move is one step of a plan.
type Move struct {
	Container int    `json:"container"`
	Name      string `json:"name"`
	From      string `json:"from"`
	To        string `json:"to"`
	Why       string `json:"why"`
	Mode      string `json:"mode,omitempty"`      // empty: live if the container is running
	Operation string `json:"operation,omitempty"` // the migration that executes it
	Status    string `json:"status,omitempty"`    // a Step constant; empty: not started
	Reason    string `json:"reason,omitempty"`    // why it failed or was withdrawn
	// Expected gain, in percentage points of a host, and expected cost.
	Gain float64  `json:"gain,omitempty"`
	Cost MoveCost `json:"cost,omitzero"`
}

// MoveCost is the predicted cost of a migration.
type MoveCost struct {
	Bytes      int64   `json:"bytes"`
	Seconds    float64 `json:"seconds"`
	DowntimeMS float64 `json:"downtime_ms,omitempty"`
	Assumed    bool    `json:"assumed,omitempty"` // the downtime is a default: the container has never been migrated
}

// The statuses of a plan step.
const (
	StepRunning   = "running"
	StepDone      = "done"
	StepFailed    = "failed"
	StepWithdrawn = "withdrawn" // never started: the plan ended first, or the step became obsolete
)

// Maintenance is the progress of a rolling maintenance.
type Maintenance struct {
	Hosts       []string         `json:"hosts"`
	CurrentHost int              `json:"turn"` // index into Hosts
	Stage       MaintenanceStage `json:"stage"`
	Hook        string           `json:"hook,omitempty"`  // runs on the host while it is empty
	Boot        string           `json:"boot,omitempty"`  // the host's boot ID before the hook
	First       int              `json:"first"`           // index of the first plan step that drains the host
	State       HostState        `json:"state"`           // the host's state before its maintenance
	Notes       []string         `json:"notes,omitempty"` // for the user, from the hosts so far
}

// MaintenanceStage is the current stage of one host's maintenance.
type MaintenanceStage string

// The stages, in order.
const (
	MaintenanceDrain MaintenanceStage = "drain"
	MaintenanceHook  MaintenanceStage = "hook"
	MaintenanceWait  MaintenanceStage = "return" // the hook has started; wait for the host to respond
	MaintenanceFill  MaintenanceStage = "fill"
)
