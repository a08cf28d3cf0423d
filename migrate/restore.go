package migrate

import (
	"context"
	"errors"
	"fmt"

	"github.com/vzcluster/vzcluster/runtime"
)

// Filler writes memory into restored processes before they run, which is faster than CRIU's own restore. memory.Filler
// implements it.
type Filler interface {
	// Split removes from the images the pages that Fill will write. Join undoes Split. Both are idempotent.
	Split(images string) error
	Join(images string) error
	// Fill writes those pages into the processes. It calls ending when only a few MiB are left.
	Fill(ctx context.Context, images string, pids []int, ending func() error) error
	// Complete reports whether a copy that was restored from these images has all of its memory.
	Complete(images string) (bool, error)
}

// restore restores and holds the copy. It retries once, because CRIU occasionally loses a race with systemd's inotify
// watches.
func (a *incoming) restore(ctx context.Context) error {
	if err := a.root.wait(); err != nil {
		return err
	}
	err := a.restoreOnce(ctx, true)
	if err == nil || ctx.Err() != nil || a.postCopy() || errors.Is(err, runtime.ErrCopyRan) ||
		errors.Is(err, runtime.ErrFilesChanged) {
		return err
	}
	a.Log.Warn("restore failed, retrying", "container", a.spec.ID, "error", err)
	if again := errors.Join(a.Host.Kill(ctx, a.spec.ID), a.Host.PrepareRestore(ctx, a.spec, a.images)); again != nil {
		return errors.Join(err, again)
	}
	return a.restoreOnce(ctx, false)
}

// restoreOnce restores and holds the copy. With fill, CRIU restores only part of the memory, and the memory is complete
// once filled has ended. After a failure it saves CRIU's log.
func (a *incoming) restoreOnce(ctx context.Context, fill bool) (err error) {
	defer func() {
		if err == nil {
			return
		}
		if kept := saveLog(a.Disk, a.Dir, a.op.ID, restoreLog); kept != nil {
			a.Log.Warn("failed to save the log of a failed restore", "operation", a.op.ID, "error", kept)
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

// fillMost returns when the remaining memory takes about as long as the commit. That rest is written in the background.
func (a *incoming) fillMost(ctx context.Context) error {
	ending := make(chan struct{})
	filled := startBackground(func() error {
		return a.fill(ctx, func() error {
			ending <- struct{}{}
			return a.Hook.at(FailpointTargetFilling, a.op.ID)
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

// fill writes memory into the processes while CRIU finishes the restore.
func (a *incoming) fill(ctx context.Context, ending func() error) error {
	if err := a.Hook.at(FailpointTargetFill, a.op.ID); err != nil {
		return err
	}
	pids, err := a.Host.PIDs(a.spec.ID)
	if err == nil {
		err = a.Fill.Fill(ctx, a.images, pids, ending)
	}
	if err != nil {
		return fmt.Errorf("failed to write the memory of the restored container: %w", err)
	}
	return nil
}

// memoryComplete reports whether a held copy has all of its memory. An agent may have died while filling it.
func (a *incoming) memoryComplete() (bool, error) {
	if a.Fill == nil {
		return true, nil
	}
	return a.Fill.Complete(a.images)
}
