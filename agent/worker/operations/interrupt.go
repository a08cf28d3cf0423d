package operations

import (
	"context"
	"errors"
	"net/http"
	"sync"
	"time"

	"github.com/vzcluster/vzcluster/agent/peer"
	"github.com/vzcluster/vzcluster/agent/rpc"
	"github.com/vzcluster/vzcluster/agent/worker"
	"github.com/vzcluster/vzcluster/agent/worker/lock"
	"github.com/vzcluster/vzcluster/runtime/sys/stall"
)

// Interrupter ends the steps that can be undone, on request or when they make no progress: tasks, suspends and sleeps.
type Interrupter struct {
	Guests    stall.Guests
	Lifecycle worker.Lifecycle
	Locks     *lock.Table

	steps sync.Map // CTID -> interruptible
}

// interruptible is a step in progress.
type interruptible struct {
	operation string // empty for a suspend or a sleep
	cancel    context.CancelCauseFunc
}

// interruptedError is the error of a step that was interrupted. Its text is only the reason for that.
type interruptedError struct{ reason, result error }

func (e interruptedError) Error() string   { return e.reason.Error() }
func (e interruptedError) Unwrap() []error { return []error{e.reason, e.result} }

// Run calls do with a context that an interruption ends. The caller must hold the container's lock in the mode Step.
func (in *Interrupter) Run(ctx context.Context, id int, operation string, do func(context.Context) error) error {
	work, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	in.steps.Store(id, interruptible{operation, cancel})
	defer in.steps.Delete(id)
	watched, stop := stall.Watch(work, in.Guests, id, cancel)
	defer stop()

	err := do(watched)
	interrupted := work.Err() != nil && ctx.Err() == nil
	if err != nil && interrupted {
		return interruptedError{context.Cause(work), err}
	}
	return err
}

// Interrupt ends the step of a container if it works on the operation, and reports whether it has found that step.
func (in *Interrupter) Interrupt(id int, operation, reason string) bool {
	known, _ := in.steps.Load(id)
	step, found := known.(interruptible)
	found = found && step.operation == operation
	if found {
		step.cancel(errors.New(reason))
	}
	return found
}

// giveWayTimeout is how long a forced stop waits for the work on its container to end.
const giveWayTimeout = 3 * time.Second

// Handle serves api.RoutePeerInterrupt. It responds with whether it has found the step.
func (in *Interrupter) Handle(r *http.Request, req peer.InterruptRequest) (any, error) {
	id, err := rpc.CTID(r)
	if err != nil {
		return nil, err
	}
	found := in.Interrupt(id, req.Operation, req.Reason)
	if req.Kill {
		return found, in.killIfBusy(r.Context(), id)
	}
	return found, nil
}

// killIfBusy kills the processes of a container unless the current work on it ends soon. Some work cannot be
// interrupted, such as a dump or a system call that waits for the container, but it fails once the processes are gone.
func (in *Interrupter) killIfBusy(ctx context.Context, id int) error {
	waiting, cancel := context.WithTimeout(ctx, giveWayTimeout)
	defer cancel()
	if in.Locks.Await(waiting, id, lock.Step|lock.Migration) == nil || ctx.Err() != nil {
		return ctx.Err()
	}
	if err := in.Lifecycle.StopProcesses(ctx, id, 0); errors.Is(err, stall.ErrNoProgress) {
		return err
	}
	return nil // the reconciler repeats the kill, and reports other errors
}
