package tasks

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"syscall"

	"github.com/vzcluster/vzcluster/agent/worker"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/sys/atomicfile"
)

// ErrUnfinished marks an error after which a task has neither succeeded nor failed. The caller must run it again.
var ErrUnfinished = errors.New("the task is unfinished")

// ErrProcessesEnded marks the failure of a task that has kept the files of a container, but not its processes.
var ErrProcessesEnded = errors.New("its processes have ended, so it boots again")

// replacement replaces the layer of a container, and the volumes that a switch restores, completely or not at all. The
// rename of the next layer decides: before it every failure is undone, and after it the task can only be completed.
//
// A marker file holds the ID of the operation from when its next layer is complete. If the marker exists and the next
// layer does not, the rename has happened.
type replacement struct {
	runner *Runner
	op     *cluster.Operation
	old    *cluster.Container
}

// exchangeTries is how often a replacement tries to stop the container and rename the layer. The first try ends the
// processes, so giving up costs more than trying again.
const exchangeTries = 3

func markerPath(s worker.Snapshots, id int) string { return filepath.Join(s.SavedDir(id), "replacing") }

// images returns the directory for the copy of a snapshot's memory.
func (r replacement) images() string {
	return filepath.Join(r.runner.Snapshots.SavedDir(r.old.ID), worker.SnapshotMemory+".switch")
}

// withMemory reports whether the container continues with the memory of a snapshot.
func (r replacement) withMemory() bool {
	return r.op.Kind == cluster.OpSwitch && r.old.Snapshot(r.op.Task.Snapshot).Memory && !r.op.Task.DiscardMemory
}

// usesNextLayer reports whether the next layer takes the reserved space, and may get processes, before the exchange.
func (r replacement) usesNextLayer() bool {
	return r.withMemory() || r.op.Kind == cluster.OpMoveStorage
}

// volumes returns the sources of the volumes that are replaced with the layer.
func (r replacement) volumes() (sources []string) {
	if r.op.Kind == cluster.OpMoveStorage {
		return r.op.Volumes
	}
	if r.op.Kind == cluster.OpSwitch {
		for _, m := range r.old.Snapshot(r.op.Task.Snapshot).RestoredVolumes(r.op.Task) {
			sources = append(sources, m.Source)
		}
	}
	return sources
}

// run calls attempt, which ends with exchange, unless an earlier run has exchanged the layers. It then completes or
// undoes the replacement.
func (r replacement) run(ctx context.Context, attempt func() error) error {
	marked, exchanged, err := r.progress()
	if err == nil && marked && !exchanged {
		err = r.withdraw(ctx)
	}
	if err != nil {
		return errors.Join(ErrUnfinished, err)
	}
	if !exchanged {
		failure := attempt()
		if marked, exchanged, err = r.progress(); err != nil {
			return errors.Join(ErrUnfinished, err, failure)
		}
		if !exchanged {
			return errors.Join(failure, r.undo(context.WithoutCancel(ctx), marked))
		}
	}
	if err := r.complete(ctx); err != nil {
		return errors.Join(ErrUnfinished, err)
	}
	return nil
}

// progress reads from the disk how far the operation has come.
func (r replacement) progress() (marked, exchanged bool, err error) {
	id, err := os.ReadFile(markerPath(r.runner.Snapshots, r.old.ID))
	if err != nil && !errors.Is(err, fs.ErrNotExist) && !errors.Is(err, syscall.ENOTDIR) {
		return false, false, fmt.Errorf("failed to read the progress of operation %s: %w", r.op.ID, err)
	}
	if string(id) != r.op.ID {
		return false, false, nil
	}
	pending, err := r.runner.Layers.HasNextLayer(r.old.ID)
	return true, !pending, err
}

func (r replacement) mark() error {
	_, err := r.runner.Snapshots.CreateSavedDir(r.old.ID)
	if err == nil {
		err = atomicfile.WriteFile(markerPath(r.runner.Snapshots, r.old.ID), []byte(r.op.ID), 0o600)
	}
	if err != nil {
		return fmt.Errorf("failed to record the progress of operation %s: %w", r.op.ID, err)
	}
	return nil
}

// exchange kills the container and makes the next layer its layer. Next is the container's specification afterwards.
func (r replacement) exchange(ctx context.Context, next runtime.Spec) (err error) {
	if err := ctx.Err(); err != nil { // the last moment at which a stop keeps the processes
		return err
	}
	if err := r.mark(); err != nil {
		return err
	}
	for range exchangeTries {
		if err = r.runner.Lifecycle.Kill(ctx, next.ID); err == nil {
			err = r.runner.Layers.ExchangeLayer(next)
		}
		if _, exchanged, unknown := r.progress(); exchanged || unknown != nil {
			break
		}
	}
	return err
}

// exchangeWithMemory restores the snapshot's processes on the next layer, and makes that the container's layer only if
// they could be restored. They stay frozen until the reconciler resumes them. Both sets of processes need the same
// cgroup, interfaces and device numbers, so the current ones wait on disk meanwhile.
func (r replacement) exchangeWithMemory(ctx context.Context, current, next runtime.Spec) error {
	if err := r.suspend(ctx, current); err != nil {
		return err
	}
	if err := r.mark(); err != nil {
		return err
	}
	next.OnNextLayer = true
	if err := r.runner.Layers.ReserveLayer(next, r.volumes()...); err != nil {
		return err
	}
	if err := r.runner.Suspender.RestoreHeld(ctx, next, r.images()); err != nil {
		return fmt.Errorf(
			"failed to restore the memory of the snapshot: %w; use --discard-memory to boot from its disk", err,
		)
	}
	return r.runner.Layers.ExchangeLayer(next)
}

// suspend ends the processes of the container, and saves them if they allow it. Processes that cannot be saved do not
// prevent a switch, because the user has asked to discard them.
func (r replacement) suspend(ctx context.Context, spec runtime.Spec) error {
	st, err := r.runner.Inspector.Status(spec.ID)
	if err != nil {
		return err
	}
	if st.Running {
		err := r.runner.Suspender.Suspend(ctx, spec)
		onlyLacksSpace := runtime.IsDiskFull(err) && !errors.Is(err, runtime.ErrBroken)
		if ctx.Err() != nil || onlyLacksSpace {
			return errors.Join(err, ctx.Err())
		}
		if err != nil {
			r.runner.Log.Warn("failed to save the processes of a container before a switch", "container", spec.ID,
				"error", err)
		}
	}
	return r.runner.Lifecycle.Kill(ctx, spec.ID)
}

// complete replaces the volumes and the saved memory, which belong to the former layer.
func (r replacement) complete(ctx context.Context) (err error) {
	if len(r.volumes()) > 0 {
		after := r.old.InStorage(r.op.Storage, r.op.Volumes)
		if r.op.Kind == cluster.OpSwitch {
			after = r.old.AfterSwitch(r.op.Task)
		}
		next, err := r.runner.Spec(after)
		if err == nil {
			err = r.runner.Layers.ExchangeVolumes(next)
		}
		if err != nil {
			return err
		}
	}
	switch {
	case r.op.Kind == cluster.OpMoveStorage:
		err = r.completeMove(ctx)
	case r.withMemory():
		err = r.runner.Suspender.ReplaceMemory(ctx, r.old.ID, r.images())
	default:
		err = r.runner.Suspender.DropMemory(ctx, r.old.ID)
	}
	if err != nil {
		return err
	}
	return r.runner.Guard.Confirm(ctx, r.old)
}

// withdraw kills what was restored on the next layer and deletes the marker. Only then may that layer be deleted.
func (r replacement) withdraw(ctx context.Context) error {
	if r.usesNextLayer() {
		if err := r.runner.Lifecycle.Kill(ctx, r.old.ID); err != nil {
			return err
		}
	}
	marker := markerPath(r.runner.Snapshots, r.old.ID)
	if err := os.Remove(marker); err != nil {
		return err
	}
	return atomicfile.SyncFS(filepath.Dir(marker))
}

// undo deletes what a failed attempt has prepared. The reconciler then thaws, resumes or boots the container.
func (r replacement) undo(ctx context.Context, marked bool) error {
	tr := r.runner
	id := r.old.ID
	memory, err := tr.Suspender.Suspension(id)
	if err == nil && memory == runtime.Suspended { // processes that were saved must not be thawed as well
		err = tr.Lifecycle.Kill(ctx, id)
	}
	if err == nil && marked {
		err = r.withdraw(ctx)
	}
	if err != nil {
		return errors.Join(ErrUnfinished, err)
	}
	err = errors.Join(tr.Checkpointer.ClearImages(ctx, r.images()), r.settleSnapshots(false),
		tr.Layers.DropNextLayer(id))
	if memory == "" && r.usesNextLayer() { // a crash may have interrupted the checkpoint
		err = errors.Join(err, tr.Suspender.DropMemory(ctx, id))
	}
	st, unknown := tr.Inspector.Status(id)
	if unknown != nil || st.Running {
		return err
	}
	if spec, unknown := tr.Spec(r.old); unknown == nil && r.usesNextLayer() && r.old.HasLayer {
		if err := tr.Layers.ReserveLayer(spec, r.volumes()...); err != nil { // the next boot tries again
			tr.Log.Warn("failed to reserve the space of a layer after a switch", "container", id, "error", err)
		}
	}
	if memory == "" && r.old.State == cluster.Running && r.old.Desired == cluster.WantRunning {
		err = errors.Join(err, ErrProcessesEnded)
	}
	return err
}
