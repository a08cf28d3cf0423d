// Package migrate migrates a container from one host to another. It implements the stages on the source (Source) and
// the target (Target), and the recovery after an agent restarts (Manager).
//
// It owns the order of the stages and the handling of their failures. It reaches the kernel and the cluster only
// through the interfaces that it declares. docs/internals/migration.md describes the protocol.
//
// The one rule for callers: leave a container alone while Manager.Busy reports it. The source's copy resumes only after
// an abort is recorded, and is killed only after the commit has been read back.
package migrate

import (
	"context"
	"errors"
	"time"

	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/runtime"
)

// Outcome says whether a migration was committed or aborted.
type Outcome int

// Outcomes of a migration.
const (
	Undecided Outcome = iota
	Committed
	Aborted
)

// Coordinator commits and aborts migrations in the replicated state. Its answers come from the leader after a barrier.
// An error means that the result is unknown, never that the command failed.
type Coordinator interface {
	// Commit makes the target the container's owner. It returns the outcome, which may have been decided earlier.
	Commit(ctx context.Context, operation string) (Outcome, error)
	// Abort aborts the migration. It returns the outcome, which may have been decided earlier.
	Abort(ctx context.Context, operation, reason string) (Outcome, error)
	// Read returns the operation and its container.
	Read(ctx context.Context, operation string) (*cluster.Operation, *cluster.Container, error)
	// Restarted reports that a failure has cost the container its memory. Call it with running false before the start
	// from disk, and with running true afterwards. The restart is counted once per operation.
	Restarted(ctx context.Context, operation string, running bool) error
	// Finish releases the lock of a committed migration and stores its measurements.
	Finish(ctx context.Context, operation string, result cluster.MoveResult) error
}

// SourceHost is the container runtime as the source uses it. runtime/engine implements it.
type SourceHost interface {
	Status(id int) (runtime.Status, error)
	Scan(id int) (runtime.Scan, error)
	ExecProcesses(id int) ([]runtime.Process, error)
	Recheck(id int) (runtime.Scan, error)
	Broken(id int) (bool, error)
	Wait(ctx context.Context, id int) error
	Freeze(ctx context.Context, id int) error
	AssertFrozen(ctx context.Context, id int) (thawed bool, err error)
	Thaw(ctx context.Context, s runtime.Spec) error
	PIDs(id int) ([]int, error)
	PrepareCheckpoint(id int, images string) error
	// BeginCheckpoint does the part of Checkpoint or CheckpointLazily that needs no freeze.
	BeginCheckpoint(s runtime.Spec, root, images string, pages *runtime.Pages, lazy bool) error
	Checkpoint(s runtime.Spec, root, images string, pages *runtime.Pages, ready func()) ([]runtime.StepTime, error)
	// CheckpointLazily omits most of the memory, which stays readable in the frozen processes.
	CheckpointLazily(s runtime.Spec, root, images string, ready func()) ([]runtime.StepTime, error)
	WaitForCRIU(ctx context.Context, images string) error
	Root(ctx context.Context, s runtime.Spec) (string, error)
	Start(ctx context.Context, s runtime.Spec) error
	Stop(ctx context.Context, id int, timeout time.Duration) error
	Kill(ctx context.Context, id int) error
	Destroy(ctx context.Context, id int) error
}

// TargetHost is the container runtime as the target uses it. runtime/engine implements it.
type TargetHost interface {
	Status(id int) (runtime.Status, error)
	// ClassifyDiskFull marks a disk-full error if the container's own disk is full. Call it before any cleanup.
	ClassifyDiskFull(id int, err error) error
	PrepareRestore(ctx context.Context, s runtime.Spec, images string) error
	Root(ctx context.Context, s runtime.Spec) (string, error)
	// Stage returns the stage of the restore that PrepareRestore has prepared, or nil if there is none.
	Stage(s runtime.Spec, images string) (runtime.Stage, error)
	// Restore restores a copy and holds it: the copy is frozen and disconnected.
	Restore(ctx context.Context, s runtime.Spec, images string) ([]runtime.StepTime, error)
	// RestoreLazily restores the images of CheckpointLazily. A listener in the images directory supplies the remaining
	// memory.
	RestoreLazily(ctx context.Context, s runtime.Spec, images string) ([]runtime.StepTime, error)
	Resume(ctx context.Context, s runtime.Spec, opened func()) error
	WaitForCRIU(ctx context.Context, images string) error
	Start(ctx context.Context, s runtime.Spec) error
	Kill(ctx context.Context, id int) error
	Destroy(ctx context.Context, id int) error
}

// ErrRefused marks a migration that was refused before anything was frozen.
var ErrRefused = errors.New("the migration was refused")

// ErrRecoveryNeeded marks a migration whose outcome has not been applied on this host yet. Call Recover until it
// returns something else.
var ErrRecoveryNeeded = errors.New("the migration needs recovery")

// stopTimeout is how long a container may take to shut down in an offline migration.
const stopTimeout = 60 * time.Second

// bootTimeout is how long such a migration waits for the boot on the target. The container stays locked meanwhile.
const bootTimeout = 60 * time.Second

// BootWaiter is an optional part of TargetHost. Without it, the downtime of a restart ends when init starts.
type BootWaiter interface {
	// WaitBooted waits for the end of the boot of a container that was just started, and reports whether it saw it.
	WaitBooted(ctx context.Context, s runtime.Spec) bool
}
