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
	"strings"
	"time"

	"github.com/vzcluster/vzcluster/cluster"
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
	Abort(ctx context.Context, operation string, cause error) (Outcome, error)
	// Read returns the operation and its container.
	Read(ctx context.Context, operation string) (*cluster.Operation, *cluster.Container, error)
	// Restarted reports that a failure has cost the container its memory. Call it with running false before the start
	// from disk, and with running true afterwards. The restart is counted once per operation.
	Restarted(ctx context.Context, operation string, running bool) error
	// Finish releases the lock of a committed migration and stores its measurements.
	Finish(ctx context.Context, operation string, result cluster.MoveResult) error
}

// ErrRefused marks a migration that was refused before anything was frozen.
var ErrRefused = errors.New("the migration was refused")

// RefusedBy reports whether the recorded reason of an aborted migration is an ErrRefused of its target.
func RefusedBy(target, reason string) bool {
	return strings.HasPrefix(reason, target+": "+ErrRefused.Error())
}

// ErrRecoveryNeeded marks a migration whose outcome has not been applied on this host yet. Call Recover until it
// returns something else.
var ErrRecoveryNeeded = errors.New("the migration needs recovery")

// stopTimeout is how long a container may take to shut down in an offline migration.
const stopTimeout = 60 * time.Second

// bootTimeout is how long such a migration waits for the boot on the target. The container stays locked meanwhile.
const bootTimeout = 60 * time.Second
