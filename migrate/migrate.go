// Package migrate moves a container from one host to another: the stages on both sides, the stream between them, the
// journal that a restarted agent reads, and the preflight that says beforehand what would be in the way.
//
// It owns the order of things and what happens when one of them fails. It does not own a kernel, a cluster or a clock:
// those are behind the contracts below. The rules it keeps are written in docs/migration.md; the first of them: the
// source goes on only after an abort that is committed, and ends only after a commit that was read back.
package migrate

import (
	"context"
	"errors"
	"time"

	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/runtime"
)

// Protocol is the ALPN name of the migration stream.
const Protocol = "vz-migrate"

// Fate is how a migration's hand-over was decided.
type Fate int

// The fates.
const (
	Undecided Fate = iota
	Committed
	Aborted
)

// Ledger is what a migration needs of the replicated state. Its answers come from the leader after a barrier; an error
// means that nothing is known, never that something failed.
type Ledger interface {
	// Commit hands the container over. It returns the fate that was decided, now or before.
	Commit(ctx context.Context, operation string) (Fate, error)
	// Abort gives the migration up. It returns the fate that was decided, now or before.
	Abort(ctx context.Context, operation, reason string) (Fate, error)
	// Read returns the operation's record and its container.
	Read(ctx context.Context, operation string) (*cluster.Operation, *cluster.Container, error)
	// Restarted reports that a container's memory was lost in a fault: that it is going to be started from disk here,
	// which is counted once for an operation, or, with running, that it runs again.
	Restarted(ctx context.Context, operation string, running bool) error
	// Finish releases a committed migration's lock and keeps what was measured.
	Finish(ctx context.Context, operation string, result cluster.MoveResult) error
}

// SourceHost is what the source needs of its kernel; runtime/engine implements it.
type SourceHost interface {
	Status(id int) (runtime.Status, error)
	Scan(id int) (runtime.Scan, error)
	Outsiders(id int) ([]runtime.Process, error)
	Databases(id int) ([]runtime.Process, error)
	Footprint(id int) (runtime.Footprint, error)
	Broken(id int) (bool, error)
	Wait(ctx context.Context, id int) error
	Freeze(ctx context.Context, id int) error
	AssertFrozen(ctx context.Context, id int) (thawed bool, err error)
	Thaw(ctx context.Context, s runtime.Spec) error
	PIDs(id int) ([]int, error)
	PrepareCheckpoint(id int, images string) error
	// BeginCheckpoint has one of the next two come as far as it does while the container runs.
	BeginCheckpoint(s runtime.Spec, root, images string, pages *runtime.Pages, lazy bool) error
	Checkpoint(s runtime.Spec, root, images string, pages *runtime.Pages, ready func()) error
	// CheckpointLazily leaves most of the memory out, which stays readable in the processes.
	CheckpointLazily(s runtime.Spec, root, images string, ready func()) error
	Settle(ctx context.Context, images string) error
	Root(ctx context.Context, s runtime.Spec) (string, error)
	Start(ctx context.Context, s runtime.Spec) error
	Stop(ctx context.Context, id int, timeout time.Duration) error
	Kill(ctx context.Context, id int) error
	Destroy(ctx context.Context, id int) error
}

// TargetHost is what the target needs of its kernel; runtime/engine implements it.
type TargetHost interface {
	Status(id int) (runtime.Status, error)
	// Blame marks an error of a full disk if it is the container's own that is full, before anything is cleaned up.
	Blame(id int, err error) error
	PrepareRestore(ctx context.Context, s runtime.Spec, images string) error
	Root(ctx context.Context, s runtime.Spec) (string, error)
	// Restore restores and holds a copy. Both functions may be nil. Split is called at once, and ends before any memory is restored; fill when
	// the memory of the copy's processes may be written, and goes on beside the rest.
	Restore(ctx context.Context, s runtime.Spec, images string, split, fill func() error) error
	// RestoreLazily restores what CheckpointLazily has left; who listens in the images folder brings the rest.
	RestoreLazily(ctx context.Context, s runtime.Spec, images string) error
	PIDs(id int) ([]int, error)
	Resume(ctx context.Context, s runtime.Spec, opened func()) error
	Settle(ctx context.Context, images string) error
	Start(ctx context.Context, s runtime.Spec) error
	Kill(ctx context.Context, id int) error
	Destroy(ctx context.Context, id int) error
}

// ErrRefused marks a migration that was refused before anything was frozen.
var ErrRefused = errors.New("the migration was refused")

// ErrUnsettled marks a migration whose fate is known and not yet made true on this host: Recover must be called until
// it is.
var ErrUnsettled = errors.New("the container is not yet where it must be")

// stopTimeout is how long a container may take to shut down in an offline migration.
const stopTimeout = 60 * time.Second
