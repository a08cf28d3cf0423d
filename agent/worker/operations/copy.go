package operations

import (
	"context"
	"errors"
	"path/filepath"
	"slices"
	"time"

	"github.com/vzcluster/vzcluster/agent/worker"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/cluster/state"
	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/disk/blockcopy"
	"github.com/vzcluster/vzcluster/runtime/disk/entry"
)

// CopyDisks copies the layer and volumes, as they are at one instant, to new images. If keep is not empty, the memory
// of a snapshot goes into that directory.
func (t *Task) CopyDisks(
	ctx context.Context, layer runtime.VolumeCopy, volumes []runtime.VolumeCopy, keep string,
) error {
	var sources []string
	for _, v := range volumes {
		sources = append(sources, v.Source)
	}
	writesWaited := t.Disks.WatchWrites(t.Spec.ID, sources)
	defer func() { t.pausedFor(writesWaited()) }()
	disks, err := t.Layers.CopyLayer(t.Spec, layer, keep != "" && t.Params.Memory, volumes...)
	if err != nil {
		return err
	}
	if err = t.copyPasses(ctx, disks, OtherWriters(t.Store.State(), t.Container, volumes), keep); err == nil {
		err = disks.Finish()
	}
	return errors.Join(err, disks.Close())
}

// copyPasses runs the passes of a copy. The last one runs while the container and the other writers are frozen.
func (t *Task) copyPasses(ctx context.Context, disks runtime.LayerCopy, writers []int, keep string) error {
	st, err := t.Inspector.Status(t.Spec.ID)
	if err != nil {
		return err
	}
	last := func() error { return disks.Pass(ctx, true) }
	for _, id := range writers {
		inner := last
		last = func() error { return t.Checkpointer.WhileFrozen(ctx, id, inner) }
	}
	if st.Running || len(writers) > 0 {
		for range 2 { // the second pass copies what was written during the first, which may have been long
			if err := disks.Pass(ctx, false); err != nil {
				return err
			}
		}
	}
	withMemory := keep != "" && t.Params.Memory
	if !st.Running {
		if withMemory {
			if err := t.copyMemory(ctx, keep); err != nil {
				return err
			}
		}
		return last()
	}
	freeze := t.Checkpointer.FreezeForFiles
	if withMemory {
		freeze = t.Checkpointer.Freeze
	}
	frozen := time.Now()
	if err := freeze(ctx, t.Spec.ID); err != nil {
		return errors.Join(err, t.Checkpointer.Thaw(context.WithoutCancel(ctx), t.Spec))
	}
	images := filepath.Join(keep, worker.SnapshotMemory)
	if withMemory {
		err = t.Checkpointer.SaveMemory(ctx, t.Spec, images)
	}
	if err == nil {
		err = last()
	}
	if errors.Is(err, runtime.ErrBroken) {
		// The reconciler restarts it.
		return errors.Join(err, t.Lifecycle.Kill(context.WithoutCancel(ctx), t.Spec.ID))
	}
	err = errors.Join(err, t.Checkpointer.Thaw(context.WithoutCancel(ctx), t.Spec))
	t.pausedFor(time.Since(frozen))
	if err != nil || !withMemory {
		return err
	}
	return t.Checkpointer.CompressMemory(ctx, images, t.Params.Expires != "")
}

// copyMemory copies the memory of a suspended container into the directory keep.
func (t *Task) copyMemory(ctx context.Context, keep string) error {
	is, err := t.Suspender.Suspension(t.Spec.ID)
	if err != nil {
		return err
	}
	if is != runtime.Suspended {
		return errors.New("cannot save memory: the container is not running")
	}
	return blockcopy.CopyTree(ctx, t.Checkpointer.MemoryDir(t.Spec.ID),
		filepath.Join(keep, worker.SnapshotMemory))
}

func (t *Task) pausedFor(d time.Duration) { t.Outcome.Pause = max(t.Outcome.Pause, d) }

// ImagesIn returns the images that the volumes of a snapshot have in its directory.
func ImagesIn(dir string, volumes []cluster.Mount) (images []runtime.VolumeCopy) {
	for i, m := range volumes {
		image := entry.SnapshotVolume(dir, i)
		images = append(images, runtime.VolumeCopy{Source: m.Source, Image: image})
	}
	return images
}

// OtherWriters returns the CTIDs of the containers besides c that may write to one of the volumes.
func OtherWriters(s *state.State, c *cluster.Container, volumes []runtime.VolumeCopy) (ids []int) {
	for _, o := range s.On(c.Host) {
		if o.ID != c.ID && slices.ContainsFunc(volumes, func(v runtime.VolumeCopy) bool {
			return slices.ContainsFunc(o.WrittenVolumes(), cluster.Mount{Source: v.Source}.SameSource)
		}) {
			ids = append(ids, o.ID)
		}
	}
	return ids
}
