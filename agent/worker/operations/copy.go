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
	c := &instantCopy{Task: t, writers: OtherWriters(t.Store.State(), t.Container, volumes)}
	if keep != "" && t.Params.Memory {
		c.images = filepath.Join(keep, worker.SnapshotMemory)
	}
	var err error
	if c.disks, err = t.Layers.CopyLayer(t.Spec, layer, c.images != "", volumes...); err != nil {
		return err
	}
	err = c.run(ctx, runtime.DiskCopies{Layer: layer.Image, Volumes: volumes})
	return errors.Join(err, c.disks.Close())
}

// instantCopy copies the disks of a container, and perhaps its memory, as they are at one instant.
type instantCopy struct {
	*Task
	disks   runtime.LayerCopy
	writers []int  // the other containers that write to its volumes
	images  string // the directory for the memory; empty: it is not copied
}

func (c *instantCopy) run(ctx context.Context, copies runtime.DiskCopies) error {
	st, err := c.Inspector.Status(c.Spec.ID)
	if err != nil {
		return err
	}
	if st.Running || len(c.writers) > 0 {
		for range 2 { // the second pass copies what was written during the first, which may have been long
			if err := c.disks.Pass(ctx, false); err != nil {
				return err
			}
		}
	}
	switch {
	case st.Running && c.images != "":
		return c.copyWithMemory(ctx, copies, st.Frozen)
	case st.Running:
		err = c.whileFrozen(ctx, c.Checkpointer.FreezeForFiles, c.lastPass)
	default:
		err = c.copyIdle(ctx)
	}
	if err != nil {
		return err
	}
	return c.disks.Finish()
}

// copyWithMemory freezes the container only for the last changes. IsFrozen says that an earlier agent has left it
// frozen, so that rounds would only prolong that.
func (c *instantCopy) copyWithMemory(ctx context.Context, copies runtime.DiskCopies, isFrozen bool) error {
	memory, err := c.Suspender.BeginSaving(ctx, c.Spec, c.images)
	if err != nil {
		return err
	}
	defer memory.Close()
	var forecast runtime.Forecast
	if !isFrozen {
		if forecast, err = CopyAhead(ctx, memory, c.disks); err != nil {
			return err
		}
	}
	if err := c.Predict(forecast.Dump); err != nil {
		return err
	}
	err = c.WithinDowntime(ctx, 0, func(ctx context.Context) error {
		return c.whileFrozen(ctx, c.Checkpointer.Freeze, func(ctx context.Context) error {
			if err := memory.Dump(ctx); err != nil {
				return err
			}
			return c.lastPass(ctx)
		})
	})
	if err != nil {
		return err
	}
	if err := c.disks.Finish(); err != nil {
		return err
	}
	return memory.Complete(ctx, copies, c.Params.Expires != "")
}

// whileFrozen calls do between a freeze and a thaw, and records the pause.
func (c *instantCopy) whileFrozen(
	ctx context.Context, freeze func(context.Context, int) error, do func(context.Context) error,
) error {
	frozen := time.Now()
	err := freeze(ctx, c.Spec.ID)
	if err == nil {
		err = do(ctx)
	}
	if errors.Is(err, runtime.ErrBroken) { // the reconciler restarts it
		return errors.Join(err, c.Lifecycle.Kill(context.WithoutCancel(ctx), c.Spec.ID))
	}
	err = errors.Join(err, c.Checkpointer.Thaw(context.WithoutCancel(ctx), c.Spec))
	c.pausedFor(time.Since(frozen))
	return err
}

// lastPass completes the disks while the other writers are frozen.
func (c *instantCopy) lastPass(ctx context.Context) error {
	last := func() error { return c.disks.Pass(ctx, true) }
	for _, id := range c.writers {
		inner := last
		last = func() error { return c.Checkpointer.WhileFrozen(ctx, id, inner) }
	}
	return last()
}

// copyIdle copies a container that is stopped or suspended.
func (c *instantCopy) copyIdle(ctx context.Context) error {
	if c.images == "" {
		return c.lastPass(ctx)
	}
	is, err := c.Suspender.Suspension(c.Spec.ID)
	if err != nil {
		return err
	}
	if is != runtime.Suspended {
		return errors.New("cannot save memory: the container is not running")
	}
	if err := blockcopy.CopyTree(ctx, c.Checkpointer.MemoryDir(c.Spec.ID), c.images); err != nil {
		return err
	}
	return c.lastPass(ctx)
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
