package migrate

import (
	"context"
	"errors"

	"github.com/vzcluster/vzcluster/runtime"
)

// openStage gets the stage for the memory of the rounds. Without one, the restore is only slower.
func (a *incoming) openStage() (err error) {
	if err := a.Hook.at(FailpointTargetStage, a.op.ID); err != nil {
		return err
	}
	if a.stage, err = a.Host.Stage(a.spec, a.images); err != nil {
		a.Log.Warn("failed to stage memory, so the downtime will be longer", "container", a.spec.ID, "error", err)
	}
	return nil
}

// closeStage frees the staged memory and tmpfs files that no restore has taken over.
func (a *incoming) closeStage() {
	if a.stage != nil {
		a.stage.Close()
	}
	if a.Tmpfs != nil {
		a.Tmpfs.ReleaseTmpfs(a.images)
	}
}

// restore restores and holds the copy. It retries once, because CRIU occasionally loses a race with systemd's inotify
// watches.
func (a *incoming) restore(ctx context.Context) error {
	if err := a.root.Wait(); err != nil {
		return err
	}
	err := a.restoreOnce(ctx)
	if err == nil || ctx.Err() != nil {
		return err
	}
	if a.postCopy() || errors.Is(err, runtime.ErrCopyRan) || errors.Is(err, runtime.ErrFilesChanged) {
		return err
	}

	a.Log.Warn("restore failed, retrying", "container", a.spec.ID, "error", err)
	a.closeStage() // it may have caused the failure, and Kill removes the cgroup that it is charged to
	if again := a.Host.Kill(ctx, a.spec.ID); again != nil {
		return errors.Join(err, again)
	}
	if again := a.Host.PrepareRestore(ctx, a.spec, a.images); again != nil {
		return errors.Join(err, again)
	}
	return a.restoreOnce(ctx)
}

// restoreOnce restores and holds the copy. After a failure it saves CRIU's log.
func (a *incoming) restoreOnce(ctx context.Context) (err error) {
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
	a.restoreTimes, err = a.Host.Restore(ctx, a.spec, a.images)
	return err
}

// memoryComplete reports whether a held copy has all of its memory. An agent may have died during post-copy.
func (a *incoming) memoryComplete() (bool, error) {
	if a.MemoryComplete == nil {
		return true, nil
	}
	return a.MemoryComplete(a.images)
}
