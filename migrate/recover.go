package migrate

import (
	"context"
	"errors"
	"fmt"
	"io/fs"

	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/sys/wait"
)

// Recover takes over an incoming migration that has no stream: the agent was restarted, or a step failed after the
// first commit attempt. It requests an abort, so that a commit in flight cannot succeed later.
//
// If the migration is aborted, Recover removes the copy. If it is committed, Recover resumes a held copy, or else
// restores a checkpoint that has never run, or else starts the container from disk and reports the restart.
func (t *Target) Recover(ctx context.Context, op *cluster.Operation, spec runtime.Spec) error {
	return t.recoverWithReason(ctx, op, spec,
		fmt.Errorf("the migration was interrupted on the target %s; see the log of its agent", op.To))
}

// recoverWithReason is like Recover, and records reason if it aborts the migration.
func (t *Target) recoverWithReason(ctx context.Context, op *cluster.Operation, spec runtime.Spec, reason error) error {
	if err := t.Hook.at(FailpointTargetRecover, op.ID); err != nil {
		return err
	}
	if err := t.Host.WaitForCRIU(ctx, t.imagesOf(op.ID)); err != nil {
		return err
	}
	spec.Generation = op.Generation + 1
	a := &incoming{Target: t, op: op, spec: spec, images: t.imagesOf(op.ID), clock: newStopwatch()}
	outcome, err := retryUntilKnown(ctx, func() (Outcome, error) { return t.Coordinator.Abort(ctx, op.ID, reason) })
	if err != nil {
		return err
	}
	if err := t.Hook.at(FailpointTargetSettled, op.ID); err != nil {
		return err
	}
	if outcome != Committed {
		return a.rollBack(ctx)
	}
	now, ct, err := t.Coordinator.Read(ctx, op.ID)
	if err != nil {
		return err
	}
	// It failed over from here; the reconciler kills this copy and keeps its disks.
	if ct.HA.TakenOver > spec.Generation {
		return t.cleanUp(op.ID)
	}
	if ct.HA.TakenOver > op.Generation { // it has failed over since the commit; its layer may hold the last writes
		if err := t.Host.Kill(ctx, op.Container); err != nil {
			return err
		}
		return t.cleanUp(op.ID)
	}
	a.running = ct.ShouldRun()
	restarted, err := a.ensureRunning(ctx)
	var unstarted startError
	if err != nil && !errors.As(err, &unstarted) {
		return err
	}
	if err := t.Hook.at(FailpointTargetRecovered, op.ID); err != nil {
		return err
	}
	if !now.Final() {
		result := cluster.MoveResult{
			From: op.From, To: op.To, Mode: op.Mode, TotalMS: milliseconds(a.clock.total()), Restarted: restarted,
		}
		if unstarted.error != nil {
			result.StartFailure = runtime.Explain(unstarted.error, op.To)
		}
		if err := t.Coordinator.Finish(ctx, op.ID, result); err != nil {
			return err
		}
	}
	return t.cleanUp(op.ID)
}

// ensureRunning makes the committed container run here, with its memory if possible. It reports whether the memory was
// lost.
func (a *incoming) ensureRunning(ctx context.Context) (restarted bool, err error) {
	st, err := a.Host.Status(a.spec.ID)
	if err != nil {
		return false, err
	}
	whole, err := a.memoryComplete()
	if err != nil {
		return false, err
	}
	j, ok, err := loadJournal(a.Disk, a.Dir, a.op.ID)
	if err != nil {
		return false, err
	}
	a.journal = j

	if st.Running && st.Frozen && whole { // still held, so it has never run
		return false, a.resumeHeld(ctx)
	}
	needsStart := a.running && !st.Running
	if whole && !needsStart {
		return false, nil
	}
	if !a.running {
		return false, a.Host.Kill(ctx, a.spec.ID)
	}
	if a.prepared() && a.journal.Boot == a.Disk.Boot() && !a.postCopy() { // the images are complete and have never run
		if held, err := a.restoreCommitted(ctx); err != nil {
			return false, err
		} else if held {
			return false, a.resumeHeld(ctx)
		}
	}
	if err := a.Host.Kill(ctx, a.spec.ID); err != nil {
		return false, err
	}
	lost := ok && cluster.IsLiveMode(a.op.Mode)
	if lost { // report first: if this agent dies, the next one only sees a running container
		if err := a.Coordinator.Restarted(ctx, a.op.ID, false); err != nil {
			return false, err
		}
	}
	if a.prepared() && a.journal.Boot == a.Disk.Boot() { // the checkpoint is about to be removed
		if err := a.recordResuming(); err != nil && !errors.Is(err, fs.ErrNotExist) { // it may be gone already
			return false, err
		}
	}
	// Otherwise the next agent could mistake the started container for a copy with incomplete memory.
	if err := a.Disk.RemoveAll(a.images); err != nil {
		return false, fmt.Errorf("failed to remove the checkpoint of container %d: %w", a.spec.ID, err)
	}
	return lost, startFromDisk(ctx, a.Host.Start, a.spec)
}

// startError says that a container does not boot. Its migration must end nevertheless, because nobody could repair or
// stop a container that stays locked. The host then reports the failure like that of any start.
type startError struct{ error }

// startTries is how often a migration tries to boot a container.
const startTries = 3

// startFromDisk returns a startError if the container does not boot, or the error of ctx.
func startFromDisk(
	ctx context.Context, start func(context.Context, runtime.Spec) error, spec runtime.Spec,
) (err error) {
	for range startTries {
		if err = start(ctx, spec); err == nil {
			return nil
		}
		if err := wait.Sleep(ctx, retryInterval); err != nil {
			return err
		}
	}
	return startError{err}
}

// committedTries is how often a committed checkpoint is restored before its memory, the only copy, is given up.
const committedTries = 4

// restoreCommitted tries to restore a committed checkpoint and reports whether a copy is held.
func (a *incoming) restoreCommitted(ctx context.Context) (held bool, err error) {
	for range committedTries {
		if err = a.restoreAgain(ctx); err == nil {
			return true, nil
		}
		a.Log.Warn("failed to restore a committed checkpoint", "container", a.spec.ID, "error", err)
		if errors.Is(err, runtime.ErrCopyRan) {
			if err := a.recordResuming(); err != nil { // the copy may have run; never restore these images again
				return false, errors.Join(err, a.Disk.RemoveAll(a.images))
			}
			return false, nil
		}
	}
	return false, ctx.Err()
}

// restoreAgain kills any earlier copy, and restores and holds a new one.
func (a *incoming) restoreAgain(ctx context.Context) error {
	if err := a.Hook.at(FailpointTargetRetry, a.op.ID); err != nil {
		return err
	}
	if err := a.Host.Kill(ctx, a.spec.ID); err != nil {
		return err
	}
	if err := a.Host.PrepareRestore(ctx, a.spec, a.images); err != nil {
		return err
	}
	return a.restoreOnce(ctx)
}

// resumeHeld records that the copy may have run, and resumes it.
func (a *incoming) resumeHeld(ctx context.Context) error {
	if a.prepared() {
		if err := a.recordResuming(); err != nil {
			return err
		}
	}
	return a.Host.Resume(ctx, a.spec, func() {})
}

// HasJournal reports whether an agent of this host has started to receive an operation and not finished it.
func (t *Target) HasJournal(operation string) bool {
	_, ok, err := loadJournal(t.Disk, t.Dir, operation)
	return ok || err != nil
}
