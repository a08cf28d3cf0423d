// Package replace has the tasks that replace the disks of a container: the switch to a snapshot, the reinstall, and the
// move to another storage pool.
//
// The one rule for callers: after operations.ErrUnfinished, run the same task again.
package replace

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"syscall"

	"github.com/vzcluster/vzcluster/agent/worker"
	"github.com/vzcluster/vzcluster/agent/worker/operations"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/sys/atomicfile"
)

// replacement replaces the layer of a container, and the volumes that a switch restores, completely or not at all. The
// rename of the next layer decides: before it every failure is undone, and after it the task can only be completed.
//
// A marker file holds the ID of the operation from when its next layer is complete. If the marker exists and the next
// layer does not, the rename has happened.
type replacement struct {
	*operations.Task
	volumes []string           // the sources of the volumes that are replaced with the layer
	after   *cluster.Container // has the settings of those volumes afterwards

	// usesNextLayer means that the next layer takes the reserved space, and may get processes, before the exchange.
	usesNextLayer bool
	// completeMemory follows the exchange. If it is nil, the saved memory is deleted.
	completeMemory func(context.Context) error
	// settleCopies puts further copies into place, or deletes them. It may be nil.
	settleCopies func(replace bool) error
}

// exchangeTries is how often a replacement tries to stop the container and rename the layer. The first try ends the
// processes, so giving up costs more than trying again.
const exchangeTries = 3

func (r replacement) marker() string {
	return filepath.Join(r.Snapshots.SavedDir(r.Container.ID), "replacing")
}

// images returns the directory for the copy of a snapshot's memory.
func (r replacement) images() string {
	return filepath.Join(r.Snapshots.SavedDir(r.Container.ID), worker.SnapshotMemory+".switch")
}

// run calls attempt, which ends with exchange, unless an earlier run has exchanged the layers. It then completes or
// undoes the replacement.
func (r replacement) run(ctx context.Context, attempt func() error) error {
	r.Outcome.AfterReported = func() { _ = os.Remove(r.marker()) } // if it stays, it names an operation that has ended
	marked, exchanged, err := r.progress()
	if err == nil && marked && !exchanged {
		err = r.withdraw(ctx)
	}
	if err != nil {
		return errors.Join(operations.ErrUnfinished, err)
	}
	if !exchanged {
		failure := attempt()
		if marked, exchanged, err = r.progress(); err != nil {
			return errors.Join(operations.ErrUnfinished, err, failure)
		}
		if !exchanged {
			return errors.Join(failure, r.undo(context.WithoutCancel(ctx), marked))
		}
	}
	if err := r.complete(ctx); err != nil {
		return errors.Join(operations.ErrUnfinished, err)
	}
	return nil
}

// progress reads from the disk how far the operation has come.
func (r replacement) progress() (marked, exchanged bool, err error) {
	id, err := os.ReadFile(r.marker())
	if err != nil && !errors.Is(err, fs.ErrNotExist) && !errors.Is(err, syscall.ENOTDIR) {
		return false, false, fmt.Errorf("failed to read the progress of operation %s: %w", r.Op.ID, err)
	}
	if string(id) != r.Op.ID {
		return false, false, nil
	}
	pending, err := r.Layers.HasNextLayer(r.Container.ID)
	return true, !pending, err
}

func (r replacement) mark() error {
	_, err := r.Snapshots.CreateSavedDir(r.Container.ID)
	if err == nil {
		err = atomicfile.WriteFile(r.marker(), []byte(r.Op.ID), 0o600)
	}
	if err != nil {
		return fmt.Errorf("failed to record the progress of operation %s: %w", r.Op.ID, err)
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
		if err = r.Lifecycle.Kill(ctx, next.ID); err == nil {
			err = r.Layers.ExchangeLayer(next)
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
	if err := r.Layers.ReserveLayer(next, r.volumes...); err != nil {
		return err
	}
	if err := r.Suspender.RestoreHeld(ctx, next, r.images()); err != nil {
		return fmt.Errorf(
			"failed to restore the memory of the snapshot: %w; use --discard-memory to boot from its disk", err,
		)
	}
	return r.Layers.ExchangeLayer(next)
}

// suspend ends the processes of the container, and saves them if they allow it. Processes that cannot be saved do not
// prevent a switch, because the user has asked to discard them.
func (r replacement) suspend(ctx context.Context, spec runtime.Spec) error {
	st, err := r.Inspector.Status(spec.ID)
	if err != nil {
		return err
	}
	if st.Running {
		err := r.Suspender.Suspend(ctx, spec)
		onlyLacksSpace := runtime.IsDiskFull(err) && !errors.Is(err, runtime.ErrBroken)
		if ctx.Err() != nil || onlyLacksSpace {
			return errors.Join(err, ctx.Err())
		}
		if err != nil {
			r.Log.Warn("failed to save the processes of a container before a switch", "container", spec.ID,
				"error", err)
		}
	}
	return r.Lifecycle.Kill(ctx, spec.ID)
}

// complete replaces the volumes and the saved memory, which belong to the former layer.
func (r replacement) complete(ctx context.Context) (err error) {
	if len(r.volumes) > 0 {
		next, err := r.SpecOf(r.after)
		if err == nil {
			err = r.Layers.ExchangeVolumes(next)
		}
		if err != nil {
			return err
		}
	}
	if r.settleCopies != nil {
		if err := r.settleCopies(true); err != nil {
			return err
		}
	}
	if r.completeMemory != nil {
		err = r.completeMemory(ctx)
	} else {
		err = r.Suspender.DropMemory(ctx, r.Container.ID)
	}
	if err != nil {
		return err
	}
	return r.Guard.Confirm(ctx, r.Container)
}

// withdraw kills what was restored on the next layer and deletes the marker. Only then may that layer be deleted.
func (r replacement) withdraw(ctx context.Context) error {
	if r.usesNextLayer {
		if err := r.Lifecycle.Kill(ctx, r.Container.ID); err != nil {
			return err
		}
	}
	marker := r.marker()
	if err := os.Remove(marker); err != nil {
		return err
	}
	return atomicfile.SyncFS(filepath.Dir(marker))
}

// undo deletes what a failed attempt has prepared. The reconciler then thaws, resumes or boots the container.
func (r replacement) undo(ctx context.Context, marked bool) error {
	id := r.Container.ID
	memory, err := r.Suspender.Suspension(id)
	if err == nil && memory == runtime.Suspended { // processes that were saved must not be thawed as well
		err = r.Lifecycle.Kill(ctx, id)
	}
	if err == nil && marked {
		err = r.withdraw(ctx)
	}
	if err != nil {
		return errors.Join(operations.ErrUnfinished, err)
	}
	if r.settleCopies != nil {
		err = r.settleCopies(false)
	}
	err = errors.Join(err, r.Checkpointer.ClearImages(ctx, r.images()), r.Layers.DropNextLayer(id))
	if memory == "" && r.usesNextLayer { // a crash may have interrupted the checkpoint
		err = errors.Join(err, r.Suspender.DropMemory(ctx, id))
	}
	st, unknown := r.Inspector.Status(id)
	if unknown != nil || st.Running {
		return err
	}
	if spec, unknown := r.SpecOf(r.Container); unknown == nil && r.usesNextLayer && r.Container.HasLayer {
		if err := r.Layers.ReserveLayer(spec, r.volumes...); err != nil { // the next boot tries again
			r.Log.Warn("failed to reserve the space of a layer after a switch", "container", id, "error", err)
		}
	}
	if memory == "" && r.Container.State == cluster.Running && r.Container.Desired == cluster.WantRunning {
		err = errors.Join(err, operations.ErrProcessesEnded)
	}
	return err
}
