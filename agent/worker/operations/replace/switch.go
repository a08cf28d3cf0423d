package replace

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/vzcluster/vzcluster/agent/ownership"
	"github.com/vzcluster/vzcluster/agent/worker/disks/pooledmemory"
	"github.com/vzcluster/vzcluster/agent/worker/operations"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/disk/blockcopy"
	"github.com/vzcluster/vzcluster/runtime/disk/entry"
	"github.com/vzcluster/vzcluster/runtime/sys/atomicfile"
)

// Switch is the operations.Func of cluster.OpSwitch.
func Switch(ctx context.Context, t *operations.Task) error {
	t.Outcome.OtherMemory = true
	snap := t.Container.Snapshot(t.Params.Snapshot)
	r := replacement{Task: t, after: t.Container.AfterSwitch(t.Params)}
	need := ownership.Layer
	for _, m := range snap.RestoredVolumes(t.Params) {
		r.volumes = append(r.volumes, m.Source)
		need = ownership.Everything
	}
	if snap.Memory && !t.Params.DiscardMemory {
		r.usesNextLayer = true
		r.completeMemory = func(ctx context.Context) error {
			return t.Suspender.ReplaceMemory(ctx, t.Container.ID, r.images())
		}
	}
	return r.run(ctx, func() error {
		return t.WithData(ctx, need, func() error { return switchTo(ctx, t, r) })
	})
}

// switchTo replaces the layer and volumes with copies of the snapshot's.
func switchTo(ctx context.Context, t *operations.Task, r replacement) error {
	next, err := t.SpecOf(r.after)
	if err != nil {
		return err
	}
	if err := t.Templates.Ensure(ctx, next.Template); err != nil {
		return err
	}
	dir := t.SnapshotDir()
	if err := t.Checkpointer.ClearImages(ctx, r.images()); err != nil {
		return err
	}
	if r.usesNextLayer {
		if err := fetchMemory(ctx, t, dir, r.images()); err != nil {
			return fmt.Errorf("%w; use --discard-memory to boot from the snapshot's disk", err)
		}
	}
	volumes := slices.DeleteFunc(operations.ImagesIn(dir, t.Container.Snapshot(t.Params.Snapshot).Volumes),
		func(v runtime.VolumeCopy) bool { return !slices.Contains(r.volumes, v.Source) })
	if _, err := t.Layers.NextLayer(ctx, next, entry.Layer(dir), volumes...); err != nil {
		return err
	}
	if !r.usesNextLayer {
		return r.exchange(ctx, next)
	}
	if err := atomicfile.SyncFS(r.images()); err != nil {
		return err
	}
	// The restore checks the files too, but this refusal does not interrupt the container.
	if err := checkMounts(ctx, t, r); err != nil {
		return err
	}
	return r.exchangeWithMemory(ctx, t.Spec, next)
}

// fetchMemory copies the checkpoint of the snapshot in a directory, if this host can restore it.
func fetchMemory(ctx context.Context, t *operations.Task, snapshot, to string) error {
	memory, done, err := pooledmemory.OpenSnapshot(t.Images, snapshot)
	if err != nil {
		return err
	}
	defer done()
	if err := t.Checkpointer.CheckRestore(memory); err != nil {
		return err
	}
	return blockcopy.CopyTree(ctx, memory, to)
}

// checkMounts refuses memory that no longer matches the mounts that the switch leaves as they are: a database would
// write its old pages over newer ones.
func checkMounts(ctx context.Context, t *operations.Task, r replacement) error {
	err := t.Checkpointer.CheckOpenFiles(ctx, t.Spec, r.images())
	var changed runtime.ChangedFilesError
	if !errors.As(err, &changed) {
		return err
	}
	changed = slices.DeleteFunc(slices.Clone(changed),
		func(path string) bool { return slices.Contains(r.volumes, sourceOf(t.Container.Mounts, path)) })
	if len(changed) == 0 {
		return nil
	}
	return fmt.Errorf("the switch does not restore all mounts, and %w; "+
		"use --discard-memory to boot from the snapshot's disk", changed)
}

// sourceOf returns the source of the innermost mount that contains a path of a container, or "".
func sourceOf(mounts []cluster.Mount, path string) string {
	var inner cluster.Mount
	for _, m := range mounts {
		if strings.HasPrefix(path, m.Path+"/") && len(m.Path) > len(inner.Path) {
			inner = m
		}
	}
	return inner.Source
}
