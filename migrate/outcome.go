package migrate

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/sys/stall"
	"github.com/vzcluster/vzcluster/runtime/sys/wait"
)

// retryInterval is the delay between attempts to reach the coordinator or the target.
const retryInterval = 200 * time.Millisecond

// retryUntilKnown calls ask until it returns an outcome or ctx is done.
func retryUntilKnown(ctx context.Context, ask func() (Outcome, error)) (Outcome, error) {
	for {
		outcome, err := ask()
		if err == nil {
			return outcome, nil
		}
		if wait.Sleep(ctx, retryInterval) != nil {
			return Undecided, fmt.Errorf("the outcome of the migration is unknown: %w", errors.Join(err, ctx.Err()))
		}
	}
}

// outcomeOf derives the outcome from an operation's status.
func outcomeOf(op *cluster.Operation) Outcome {
	switch op.Status {
	case cluster.OpCommitted, cluster.OpDone:
		return Committed
	case cluster.OpAborted, cluster.OpFailed:
		return Aborted
	}
	return Undecided
}

// Confirm reads an operation from the coordinator and retries until ctx is done. It returns nil if the container no
// longer exists.
func (src *Source) Confirm(ctx context.Context, op *cluster.Operation) (now *cluster.Operation, err error) {
	_, err = retryUntilKnown(ctx, func() (Outcome, error) {
		now, _, err = src.Coordinator.Read(ctx, op.ID)
		if errors.Is(err, cluster.ErrNotFound) {
			now = nil
			err = nil
		}
		return Undecided, err
	})
	return now, err
}

func (src *Source) outcome(ctx context.Context, operation string) (Outcome, error) {
	return retryUntilKnown(ctx, func() (Outcome, error) {
		op, _, err := src.Coordinator.Read(ctx, operation)
		if err != nil {
			return Undecided, err
		}
		return outcomeOf(op), nil
	})
}

// Resolve ends a migration that failed with cause. It requests an abort and rolls back, or rolls forward if the commit
// came first. It returns cause after a rollback, and nil if the container runs on the target.
func (src *Source) Resolve(ctx context.Context, op *cluster.Operation, spec runtime.Spec, cause error) error {
	outcome, err := retryUntilKnown(ctx,
		func() (Outcome, error) { return src.Coordinator.Abort(ctx, op.ID, cause) })
	if err != nil {
		return errors.Join(cause, err) // shutting down: the container stays frozen for the next agent
	}
	if outcome == Committed {
		src.Log.Info("migration was committed before it failed", "container", op.Container, "error", cause)
		if err := src.Hook.at(FailpointSourceRollForward, op.ID); err != nil {
			return fmt.Errorf("%w: %w", ErrRecoveryNeeded, err)
		}
		return src.rollForward(ctx, op)
	}
	if err := src.Hook.at(FailpointSourceRollback, op.ID); err != nil {
		return fmt.Errorf("%w: %w", ErrRecoveryNeeded, errors.Join(cause, err))
	}
	if err := src.rollBack(ctx, op, spec, errors.Is(cause, runtime.ErrBroken)); err != nil {
		return fmt.Errorf("%w: %w", ErrRecoveryNeeded, errors.Join(cause, err))
	}
	if err := src.Hook.at(FailpointSourceRolledBack, op.ID); err != nil {
		return fmt.Errorf("%w: %w", ErrRecoveryNeeded, errors.Join(cause, err))
	}
	return cause
}

// rollForward kills the source's copy after a commit that the target did not confirm. In a post-copy migration it first
// serves the pages that the target still needs. The target finishes the operation; the layer stays until then.
func (src *Source) rollForward(ctx context.Context, op *cluster.Operation) error {
	src.servePages(ctx, op, nil)
	if ctx.Err() != nil {
		return fmt.Errorf("%w: %w", ErrRecoveryNeeded, ctx.Err()) // the next agent serves the remaining pages
	}
	if err := src.Host.Kill(ctx, op.Container); err != nil {
		return fmt.Errorf("%w: failed to kill the source's copy of container %d: %w", ErrRecoveryNeeded,
			op.Container, err)
	}
	return nil
}

// watchAfterThaw is how long init is watched after a rollback. Code that a killed CRIU has left in init crashes it at
// once.
const watchAfterThaw = 500 * time.Millisecond

// rollBack resumes the container on the source after an abort. If the container has exited or is damaged, rollBack
// starts it from disk and reports the restart.
func (src *Source) rollBack(ctx context.Context, op *cluster.Operation, spec runtime.Spec, broken bool) error {
	if _, ct, err := src.Coordinator.Read(ctx, op.ID); err == nil && ct.HA.TakenOver > op.Generation {
		return nil // a failover ended the migration; the reconciler kills this copy and keeps its disks
	}
	alive := false
	if !broken {
		var err error
		if alive, err = src.thaw(ctx, spec); err != nil {
			return err
		}
	}
	_, ct, err := src.Coordinator.Read(ctx, op.ID)
	switch {
	case err != nil:
		return err
	case alive && ct.Lost != "": // a previous agent started it and died before reporting that
		return src.Coordinator.Restarted(ctx, op.ID, true)
	case alive || !ct.ShouldRun():
		return nil
	}
	if err := src.Coordinator.Restarted(ctx, op.ID, false); err != nil {
		return err
	}
	if err := src.Hook.at(FailpointSourceLost, op.ID); err != nil {
		return err
	}
	if err := src.Host.Kill(ctx, op.Container); errors.Is(err, stall.ErrNoProgress) {
		return nil // the reconciler reports that, and starts the container once its processes have exited
	} else if err != nil {
		return fmt.Errorf("failed to start container %d from disk: %w", op.Container, err)
	}
	if err := startFromDisk(ctx, src.Host.Start, spec); errors.As(err, new(startError)) {
		src.Log.Error("failed to start a container after a rollback", "container", op.Container, "error", err)
		return nil
	} else if err != nil {
		return err
	}
	if err := src.Hook.at(FailpointSourceRestarted, op.ID); err != nil {
		return err
	}
	return src.Coordinator.Restarted(ctx, op.ID, true)
}

// thaw thaws the container and reports whether it is running and undamaged.
func (src *Source) thaw(ctx context.Context, spec runtime.Spec) (bool, error) {
	st, err := src.Host.Status(spec.ID)
	if err != nil || !st.Running {
		return false, err
	}
	if broken, err := src.Host.Broken(spec.ID); err != nil || broken {
		return false, err
	}
	if err := src.Host.Thaw(ctx, spec); err != nil {
		return false, err
	}
	watch, cancel := context.WithTimeout(ctx, watchAfterThaw)
	defer cancel()
	return src.Host.Wait(watch, spec.ID) != nil, nil // Wait fails if init has not exited
}

// Recover takes over an outgoing migration that a previous agent left in any state. It waits for that agent's CRIU,
// requests an abort, and rolls back or forward according to the outcome.
func (src *Source) Recover(ctx context.Context, op *cluster.Operation, spec runtime.Spec) error {
	if err := src.Hook.at(FailpointSourceRecover, op.ID); err != nil {
		return fmt.Errorf("%w: %w", ErrRecoveryNeeded, err)
	}
	if err := src.Host.WaitForCRIU(ctx, src.imagesOf(op.ID)); err != nil {
		return fmt.Errorf("%w: %w", ErrRecoveryNeeded, err)
	}
	if err := src.Hook.at(FailpointSourceSettled, op.ID); err != nil {
		return fmt.Errorf("%w: %w", ErrRecoveryNeeded, err)
	}
	defer src.Disk.RemoveAll(src.imagesOf(op.ID))
	_, ct, err := src.Coordinator.Read(ctx, op.ID)
	if err != nil {
		return fmt.Errorf("%w: %w", ErrRecoveryNeeded, err)
	}
	switch {
	case ct.Operation != "" && ct.Operation != op.ID:
		return nil // a later migration holds the lock and takes care of this copy
	case ct.Generation == op.Generation:
		return src.Resolve(ctx, op, spec, errors.New("the source's agent was restarted"))
	case ct.Host != op.From:
		return src.rollForward(ctx, op) // committed by this migration or a later one
	}
	return nil // the container has left and returned since; this copy is a newer one
}
