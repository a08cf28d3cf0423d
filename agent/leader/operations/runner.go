// Package operations runs the operations that the leader carries out itself: plans, clones, and the work on backup
// targets. It gives each one goroutine, and knows no kind.
//
// The one rule for callers: read an operation's progress from the state, because a former leader may have begun it.
package operations

import (
	"context"
	"log/slog"
	"sync"
	"time"

	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/cluster/state"
	"github.com/vzcluster/vzcluster/runtime/sys/wait"
)

// Runner has at most one goroutine for each operation. All exported fields must be set.
type Runner struct {
	State func() *state.State
	Log   *slog.Logger
	Retry time.Duration // the pause after an error

	claimed wait.Locks[string] // by the ID of an operation
	running sync.WaitGroup
}

// Continue calls run in a goroutine, with the current record of an operation. It does nothing if the operation has
// ended or has a goroutine. An error of run is logged; the duty's next call after Retry runs it again.
func (r *Runner) Continue(term context.Context, id string, run func(context.Context, *cluster.Operation) error) {
	release, isFree := r.claimed.TryLock(id)
	if !isFree {
		return
	}
	r.running.Go(func() {
		defer release()
		op := r.State().Operation(id) // the previous goroutine may just have ended it
		if op == nil || op.Final() {
			return
		}
		if err := run(term, op); err != nil && term.Err() == nil {
			r.Log.Warn("failed to advance an operation; will retry", "operation", id, "kind", op.Kind, "error", err)
			_ = wait.Sleep(term, r.Retry)
		}
	})
}

// Wait blocks until all goroutines have returned. No call of Continue may overlap it.
func (r *Runner) Wait() { r.running.Wait() }
