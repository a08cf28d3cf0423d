package migrate

import (
	"context"
	"errors"
	"fmt"

	"github.com/vzcluster/vzcluster/runtime"
)

// Filler brings memory into restored processes that do not run yet, so that CRIU need not, for which it takes longer;
// memory.Filler implements it.
type Filler interface {
	// Split takes out of a checkpoint's images what Fill will bring; Join puts it back. Both may be repeated.
	Split(images string) error
	Join(images string) error
	// Fill brings it into the processes of the copy, and calls ending when only a few MiB are left.
	Fill(ctx context.Context, images string, pids []int, ending func() error) error
	// Whole says whether a copy that was restored from these images has all of its memory.
	Whole(images string) (bool, error)
}

// restore restores the copy and holds it. A restore that fails is tried once more from the same images: CRIU loses a
// rare race with systemd's inotify watches.
func (a *arrival) restore(ctx context.Context) error {
	if err := a.root.wait(); err != nil {
		return err
	}
	err := a.restoreOnce(ctx, true)
	if err == nil || ctx.Err() != nil || a.postCopy() || errors.Is(err, runtime.ErrLetGo) ||
		errors.Is(err, runtime.ErrFilesChanged) {
		return err
	}
	a.Log.Warn("the restore failed and is tried once more", "container", a.spec.ID, "error", err)
	if again := errors.Join(a.Host.Kill(ctx, a.spec.ID), a.Host.PrepareRestore(ctx, a.spec, a.images)); again != nil {
		return errors.Join(err, again)
	}
	return a.restoreOnce(ctx, false)
}

// restoreOnce restores the copy, which is held then. With fill, CRIU does a part of it only, and the last of the memory is there
// when filled has ended. CRIU's log of a failure is kept with the operation.
func (a *arrival) restoreOnce(ctx context.Context, fill bool) (err error) {
	defer func() {
		if err == nil {
			return
		}
		if kept := keepLog(a.Disk, a.Dir, a.op.ID, restoreLog); kept != nil {
			a.Log.Warn("the log of a failed restore is lost", "operation", a.op.ID, "error", kept)
		}
	}()
	if a.postCopy() {
		return a.restoreLazily(ctx)
	}
	if a.Fill == nil {
		return a.Host.Restore(ctx, a.spec, a.images, nil, nil)
	}
	if !fill {
		if err := a.Fill.Join(a.images); err != nil {
			return err
		}
		return a.Host.Restore(ctx, a.spec, a.images, nil, nil)
	}
	err = a.Host.Restore(ctx, a.spec, a.images, func() error { return a.Fill.Split(a.images) }, func() error { return a.fillMost(ctx) })
	if err != nil || a.filled.ended() {
		return errors.Join(err, a.filled.wait())
	}
	return nil
}

// fillMost returns when so little of the memory is left that it takes about as long as the commit, beside which it is brought.
func (a *arrival) fillMost(ctx context.Context) error {
	ending := make(chan struct{})
	filled := begin(func() error {
		return a.fill(ctx, func() error {
			ending <- struct{}{}
			return a.Hook.at(PointTargetFilling, a.op.ID)
		})
	})
	select {
	case err := <-filled:
		return err
	case <-ending:
		a.filled = filled
		return nil
	}
}

// fill brings memory into the processes while CRIU and the rest of the restore come to their end.
func (a *arrival) fill(ctx context.Context, ending func() error) error {
	if err := a.Hook.at(PointTargetFill, a.op.ID); err != nil {
		return err
	}
	pids, err := a.Host.PIDs(a.spec.ID)
	if err == nil {
		err = a.Fill.Fill(ctx, a.images, pids, ending)
	}
	if err != nil {
		return fmt.Errorf("bring the memory into the copy: %w", err)
	}
	return nil
}

// whole says whether a held copy can go on: an agent may have died before it had all of its memory.
func (a *arrival) whole() (bool, error) {
	if a.Fill == nil {
		return true, nil
	}
	return a.Fill.Whole(a.images)
}
