// Package snapshot has the tasks that create and delete the snapshots of a container. Package replace switches to one.
//
// The one rule for callers: a snapshot is complete if its directory has its final name.
package snapshot

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"

	"github.com/vzcluster/vzcluster/agent/ownership"
	"github.com/vzcluster/vzcluster/agent/worker"
	"github.com/vzcluster/vzcluster/agent/worker/operations"
	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/disk/entry"
	"github.com/vzcluster/vzcluster/runtime/sys/atomicfile"
)

// partialSuffix ends the name of a snapshot that is not complete yet. No valid name has an underscore.
const partialSuffix = "_partial.new"

// Create is the operations.Func of cluster.OpSnapshot.
func Create(ctx context.Context, t *operations.Task) error {
	need := ownership.Layer
	if t.Params.Memory || len(t.Container.CopiedVolumes(t.Params.Volumes)) > 0 {
		need = ownership.Everything
	}
	return t.WithData(ctx, need, func() (err error) {
		t.Outcome.Bytes, err = take(ctx, t)
		return err
	})
}

// Delete is the operations.Func of cluster.OpDropSnapshot.
func Delete(ctx context.Context, t *operations.Task) error {
	return t.WithData(ctx, ownership.Directory, func() error {
		if err := t.RootFS.UnmountOnHost(t.Container.ID, t.Params.Snapshot); err != nil {
			return err
		}
		dir := t.SnapshotDir()
		return errors.Join(remove(ctx, t, dir), remove(ctx, t, dir+partialSuffix))
	})
}

// take copies the layer and the volumes while the container runs. It then freezes the container to copy the
// remaining changes and, if requested, the memory.
func take(ctx context.Context, t *operations.Task) (bytes int64, err error) {
	dir := t.SnapshotDir()
	if _, err := os.Stat(dir); err == nil {
		return worker.DiskUsage(dir) // an earlier agent created it but did not report it
	}
	if _, err := t.Snapshots.CreateSavedDir(t.Spec.ID); err != nil {
		return 0, err
	}
	partial := dir + partialSuffix
	if err := remove(ctx, t, partial); err != nil {
		return 0, err
	}
	defer func() {
		if err != nil {
			err = errors.Join(err, remove(context.WithoutCancel(ctx), t, partial))
		}
	}()
	if err := os.MkdirAll(partial, 0o755); err != nil {
		return 0, fmt.Errorf("failed to create the snapshot directory: %w", err)
	}
	volumes := operations.ImagesIn(partial, t.Container.CopiedVolumes(t.Params.Volumes))
	layer := runtime.VolumeCopy{Image: entry.Layer(partial)}
	if err := t.CopyDisks(ctx, layer, volumes, partial); err != nil {
		return 0, err
	}
	if bytes, err = worker.DiskUsage(partial); err != nil {
		return 0, err
	}
	return bytes, renameDurably(partial, dir)
}

func remove(ctx context.Context, t *operations.Task, dir string) error {
	if err := t.Checkpointer.ClearImages(ctx, filepath.Join(dir, worker.SnapshotMemory)); err != nil {
		return err
	}
	if err := t.Disks.RemoveImages(dir); err != nil {
		return fmt.Errorf("failed to delete a snapshot: %w", err)
	}
	return nil
}

// renameDurably renames a directory, and syncs its content before and its new name afterwards.
func renameDurably(from, to string) error {
	if err := atomicfile.SyncFS(from); err != nil {
		return err
	}
	if err := os.Rename(from, to); err != nil {
		return fmt.Errorf("failed to move a directory into place: %w", err)
	}
	return atomicfile.SyncFS(filepath.Dir(to))
}
