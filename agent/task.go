package agent

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/vzcluster/vzcluster/agent/ownership"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/blockcopy"
)

// Parts of a snapshot, which is a folder of what is kept beside a container's layer.
const (
	snapshotsDir = runtime.SnapshotsDir
	layerPart    = runtime.LayerImage
	memoryPart   = "memory"
	beingMade    = ".new" // ends the name of what is not complete
)

// task carries out the local operation that has a container locked, from its beginning, whatever a former agent has done
// of it, and says how it ended. The replica here may be behind: what the leader does not know of is left alone.
func (r *reconciler) task(ctx context.Context, c *cluster.Container) error {
	now, err := r.m.read(ctx, c.ID)
	if err != nil {
		return err
	}
	op := r.m.store.State().Operation(now.Operation)
	if op == nil || now.Operation != c.Operation {
		return r.settled(ctx, c)
	}
	r.m.log.Info("a local operation begins", "container", c.ID, "operation", op.ID, "kind", op.Kind)
	end := cluster.EndTask{Operation: op.ID}
	end.Bytes, err = r.carryOutGuarded(ctx, op, now)
	if ctx.Err() != nil {
		return ctx.Err() // the next agent begins again
	}
	if err != nil {
		r.m.log.Error("a local operation failed", "container", c.ID, "operation", op.ID, "error", err)
		end.CheckpointFailure = runtime.CheckpointFailure(err.Error())
		end.Error = runtime.Explain(err, r.m.name)
		if err := r.reviveAfter(ctx, c); err != nil {
			return err
		}
	}
	end.At = time.Now().UTC()
	if _, err := r.m.apply(ctx, end); err != nil {
		return err
	}
	return r.settled(ctx, c)
}

// reviveAfter has a container go on that stands still for an operation which an agent that was killed has begun, and started again if an
// operation has ended it and it is wanted running.
func (r *reconciler) reviveAfter(ctx context.Context, c *cluster.Container) error {
	st, err := r.m.deps.Engine.Status(c.ID)
	if err == nil && st.Running && st.Frozen {
		spec, err := r.m.spec(c)
		if err != nil {
			return err
		}
		return r.m.deps.Engine.Thaw(ctx, spec)
	}
	if err != nil || st.Running {
		return err
	}
	return r.note(c.ID, acted{Generation: c.Generation, Epoch: c.Epoch - 1})
}

// settled waits until the replica here has seen that an operation has ended, so that it is not begun again.
func (r *reconciler) settled(ctx context.Context, c *cluster.Container) error {
	return r.shows(ctx, func(s *cluster.State) bool {
		op := s.ActiveTask(c.ID)
		return op == nil || op.ID != c.Operation
	})
}

// shows waits until the replica here has come to what this host has had committed: the next step is decided by it.
func (r *reconciler) shows(ctx context.Context, is func(*cluster.State) bool) error {
	for {
		changed := r.m.store.Changed()
		if is(r.m.store.State()) {
			return nil
		}
		select {
		case <-changed:
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

// carryOutGuarded refuses an operation that needs data which is missing, and records the layers that it has created.
func (r *reconciler) carryOutGuarded(ctx context.Context, op *cluster.Operation, c *cluster.Container) (int64, error) {
	if err := r.m.data.Prepare(ctx, c, needOf(op)); err != nil {
		return 0, err
	}
	written := c
	if op.Kind == cluster.OpClone {
		if written = r.m.store.State().Container(op.Task.Clone); written == nil {
			return 0, fmt.Errorf("the clone %d does not exist any more", op.Task.Clone)
		}
		if err := r.m.data.Prepare(ctx, written, ownership.Nothing); err != nil {
			return 0, err
		}
	}
	bytes, err := r.carryOut(ctx, op, c)
	if err != nil {
		return 0, err
	}
	return bytes, r.m.data.Confirm(ctx, written)
}

// needOf returns which data of its container a local operation requires. Only a reinstall gives a new layer to a
// container that has lost its own: any other operation could fail and leave an empty one.
func needOf(op *cluster.Operation) ownership.Need {
	switch {
	case op.Kind == cluster.OpReinstall && len(op.Task.Keep) == 0:
		return ownership.Nothing
	case op.Kind == cluster.OpDropSnapshot:
		return ownership.Directory
	case op.Task.Memory:
		return ownership.Everything
	}
	return ownership.Layer
}

// carryOut returns how large what it has made is.
func (r *reconciler) carryOut(ctx context.Context, op *cluster.Operation, c *cluster.Container) (int64, error) {
	spec, err := r.m.spec(c)
	if err != nil {
		return 0, err
	}
	if err := r.m.deps.Engine.Hide(c.ID, ""); err != nil { // somebody is in there
		return 0, err
	}
	defer func() { // what was opened for it
		if err := r.m.deps.Engine.Unmount(c.ID); err != nil {
			r.m.log.Warn("a container's layer stays mounted", "container", c.ID, "error", err)
		}
	}()
	t := &taskRun{e: r.m.deps.Engine, spec: spec, task: op.Task}
	switch op.Kind {
	case cluster.OpSnapshot:
		return t.snapshot(ctx)
	case cluster.OpDropSnapshot:
		return 0, t.dropSnapshot(ctx)
	case cluster.OpSwitch:
		snap := c.Snapshot(op.Task.Snapshot)
		if err := r.m.ensureTemplate(ctx, snap.Digest); err != nil {
			return 0, err
		}
		return 0, t.switchTo(ctx, snap.Memory && !op.Task.DiscardMemory)
	case cluster.OpClone:
		clone, err := r.m.read(ctx, op.Task.Clone)
		if err != nil {
			return 0, err
		}
		to, err := r.m.spec(clone)
		if err = errors.Join(err, r.m.ensureTemplate(ctx, clone.Digest)); err != nil {
			return 0, err
		}
		return 0, t.clone(ctx, to)
	case cluster.OpReplicate:
		return r.m.pull(ctx, c, spec)
	case cluster.OpReinstall:
		if err := r.m.ensureTemplate(ctx, op.Task.Digest); err != nil {
			return 0, err
		}
		return 0, t.reinstall(ctx)
	}
	return 0, fmt.Errorf("a %s is not known here; upgrade this host's agent", op.Kind)
}

// taskRun is one local operation.
type taskRun struct {
	e    Engine
	spec runtime.Spec
	task *cluster.Task
}

// snapshotDir is the folder of a snapshot.
func (t *taskRun) snapshotDir(name string) string {
	return filepath.Join(t.e.Saved(t.spec.ID), snapshotsDir, name)
}

// snapshot copies the layer while the container runs, and what has changed meanwhile while it stands still, together with
// its memory if that is wanted.
func (t *taskRun) snapshot(ctx context.Context) (bytes int64, err error) {
	dir := t.snapshotDir(t.task.Snapshot)
	if _, err := os.Stat(dir); err == nil {
		return treeSize(dir) // a former agent has made it and did not live to say so
	}
	if _, err := t.e.MakeSaved(t.spec.ID); err != nil {
		return 0, err
	}
	half := dir + beingMade
	if err := t.removeSnapshot(ctx, half); err != nil {
		return 0, err
	}
	defer func() {
		if err != nil {
			err = errors.Join(err, t.removeSnapshot(context.WithoutCancel(ctx), half))
		}
	}()
	if err := os.MkdirAll(half, 0o755); err != nil {
		return 0, fmt.Errorf("make the snapshot's folder: %w", err)
	}
	if err := t.copyLayer(ctx, filepath.Join(half, layerPart), half); err != nil {
		return 0, err
	}
	if bytes, err = treeSize(half); err != nil {
		return 0, err
	}
	return bytes, putInPlace(half, dir)
}

// copyLayer copies the layer, as it is at one instant, to a new image. If keep is not empty, the memory of a snapshot
// goes into that directory.
func (t *taskRun) copyLayer(ctx context.Context, image, keep string) error {
	layer, err := t.e.CopyLayer(t.spec, image, keep != "" && t.task.Memory)
	if err != nil {
		return err
	}
	if err = t.copyStill(ctx, layer.Pass, keep); err == nil {
		err = layer.Finish()
	}
	return errors.Join(err, layer.Close())
}

// copyStill runs the passes of a copy. A running container is frozen for the last one.
func (t *taskRun) copyStill(ctx context.Context, layer func(ctx context.Context, last bool) error, keep string) error {
	st, err := t.e.Status(t.spec.ID)
	if err != nil {
		return err
	}
	if !st.Running {
		if keep != "" && t.task.Memory {
			if err := t.copyMemory(ctx, keep); err != nil {
				return err
			}
		}
		return layer(ctx, true)
	}
	for range 2 { // the second pass copies what was written during the first, which may have been long
		if err := layer(ctx, false); err != nil {
			return err
		}
	}
	if err := t.e.Freeze(ctx, t.spec.ID); err != nil {
		return errors.Join(err, t.e.Thaw(ctx, t.spec))
	}
	if keep != "" && t.task.Memory {
		err = t.e.SaveMemory(ctx, t.spec, filepath.Join(keep, memoryPart))
	}
	if err == nil {
		err = layer(ctx, true)
	}
	if errors.Is(err, runtime.ErrBroken) {
		return errors.Join(err, t.e.Kill(context.WithoutCancel(ctx), t.spec.ID)) // it is started again, as after any fault
	}
	return errors.Join(err, t.e.Thaw(context.WithoutCancel(ctx), t.spec))
}

// copyMemory keeps the memory of a suspended container.
func (t *taskRun) copyMemory(ctx context.Context, keep string) error {
	is, err := t.e.Suspension(t.spec.ID)
	if err != nil {
		return err
	}
	if is != runtime.Suspended {
		return errors.New("it does not run any more, so there is no memory to keep")
	}
	return blockcopy.CopyTree(ctx, t.e.MemoryDir(t.spec.ID), filepath.Join(keep, memoryPart))
}

// dropSnapshot deletes one.
func (t *taskRun) dropSnapshot(ctx context.Context) error {
	if err := t.e.Hide(t.spec.ID, t.task.Snapshot); err != nil {
		return err
	}
	dir := t.snapshotDir(t.task.Snapshot)
	return errors.Join(t.removeSnapshot(ctx, dir), t.removeSnapshot(ctx, dir+beingMade))
}

func (t *taskRun) removeSnapshot(ctx context.Context, dir string) error {
	if err := t.e.ClearImages(ctx, filepath.Join(dir, memoryPart)); err != nil {
		return err
	}
	if err := os.RemoveAll(dir); err != nil {
		return fmt.Errorf("delete a snapshot: %w", err)
	}
	return nil
}

// switchTo ends what runs and exchanges the layer for the snapshot's in one step: until then nothing is lost, and after it
// the old one is of no use.
func (t *taskRun) switchTo(ctx context.Context, memory bool) error {
	dir := t.snapshotDir(t.task.Snapshot)
	images := filepath.Join(t.e.Saved(t.spec.ID), memoryPart+".switch")
	if err := t.e.ClearImages(ctx, images); err != nil {
		return err
	}
	_, err := t.e.NextLayer(ctx, t.spec, filepath.Join(dir, layerPart))
	if err == nil && memory {
		err = blockcopy.CopyTree(ctx, filepath.Join(dir, memoryPart), images)
	}
	if err == nil && memory {
		err = t.freezeFor(ctx, func() error { return t.checkMounts(ctx, images) })
	}
	if err != nil {
		return errors.Join(err, t.e.ClearImages(context.WithoutCancel(ctx), images), t.e.DropNextLayer(t.spec.ID))
	}
	if err := errors.Join(t.e.Kill(ctx, t.spec.ID), t.e.DropMemory(ctx, t.spec.ID)); err != nil {
		return err
	}
	if err := t.e.ExchangeLayer(t.spec); err != nil {
		return err
	}
	if memory {
		return putInPlace(images, t.e.MemoryDir(t.spec.ID))
	}
	return nil
}

// checkMounts refuses memory that no longer matches the volumes: a database would write its old pages over newer ones.
func (t *taskRun) checkMounts(ctx context.Context, images string) error {
	changed, err := t.e.ChangedFiles(ctx, t.spec, images)
	if err != nil || len(changed) == 0 {
		return err
	}
	return fmt.Errorf("a snapshot holds no volumes or host directories, and its processes have files open there that have changed since (%s); "+
		"use --discard-memory to boot from the snapshot's disk", strings.Join(changed[:min(len(changed), 3)], ", "))
}

// freezeFor calls do while no process of the container runs. The container stays frozen unless there is an error.
func (t *taskRun) freezeFor(ctx context.Context, do func() error) error {
	st, err := t.e.Status(t.spec.ID)
	if err != nil {
		return err
	}
	if !st.Running {
		return do()
	}
	if err = t.e.Freeze(ctx, t.spec.ID); err == nil {
		err = do()
	}
	if err != nil {
		return errors.Join(err, t.e.Thaw(context.WithoutCancel(ctx), t.spec))
	}
	return nil
}

// clone copies the layer, as it is or as it was at a snapshot, to the new container. That container gets a machine-id
// and host keys of its own when it starts.
func (t *taskRun) clone(ctx context.Context, to runtime.Spec) (err error) {
	if t.task.Snapshot != "" {
		_, err = t.e.NextLayer(ctx, to, filepath.Join(t.snapshotDir(t.task.Snapshot), layerPart))
	} else {
		var image string
		if image, err = t.e.NextImage(to.ID); err == nil {
			err = t.copyLayer(ctx, image, "")
		}
	}
	if err == nil {
		err = t.e.ExchangeLayer(to)
	}
	if err != nil {
		return errors.Join(err, t.e.DropNextLayer(to.ID))
	}
	// The files are removed through the overlay, which keeps its index consistent.
	root, err := t.e.Show(to, "", "")
	if err == nil {
		err = errors.Join(forgetIdentity(root), syncTree(root))
	}
	return errors.Join(err, t.e.Unmount(to.ID))
}

// forgetIdentity removes what no two machines may share. A layer was written by its container: no link is followed out
// of it.
func forgetIdentity(layer string) error {
	root, err := os.OpenRoot(layer)
	if err != nil {
		return fmt.Errorf("give the clone an identity of its own: %w", err)
	}
	defer root.Close()
	names := []string{"etc/machine-id", "var/lib/dbus/machine-id"}
	if keys, err := fs.Glob(root.FS(), "etc/ssh/ssh_host_*"); err == nil {
		names = append(names, keys...)
	}
	for _, name := range names {
		if st, err := root.Lstat(name); err != nil || !st.Mode().IsRegular() || st.Size() == 0 { // as in the template
			continue
		}
		if err := root.Remove(name); err != nil {
			return fmt.Errorf("give the clone an identity of its own: %w", err)
		}
	}
	return nil
}

// reinstall exchanges the layer for one that has nothing in it but what is to be kept. Until that one is complete nothing is lost.
func (t *taskRun) reinstall(ctx context.Context) error {
	fresh, err := t.e.NextLayer(ctx, t.spec, "")
	if err == nil && len(t.task.Keep) > 0 {
		err = t.freezeFor(ctx, func() error { return t.keep(ctx, fresh) })
	}
	if err != nil {
		return errors.Join(err, t.e.DropNextLayer(t.spec.ID))
	}
	if err := errors.Join(t.e.Kill(ctx, t.spec.ID), t.e.DropMemory(ctx, t.spec.ID)); err != nil {
		return err
	}
	return t.e.ExchangeLayer(t.spec)
}

// keep copies what is to be kept into another layer. The container must not write any more.
func (t *taskRun) keep(ctx context.Context, fresh string) error {
	old, err := t.e.Layer(t.spec.ID)
	if errors.Is(err, fs.ErrNotExist) { // it was never started
		return nil
	} else if err != nil {
		return err
	}
	var dirs []string
	for _, path := range t.task.Keep {
		if slices.ContainsFunc(t.task.Keep, func(outer string) bool { return strings.HasPrefix(path, outer+"/") }) {
			continue
		}
		name := strings.TrimPrefix(path, "/")
		parents, found, err := keepPath(ctx, old, fresh, name)
		if err == nil && !found {
			err = t.checkInTemplate(ctx, name)
		}
		if err != nil {
			return fmt.Errorf("keep %s: %w", path, t.e.Blame(t.spec.ID, err))
		}
		dirs = append(dirs, parents...)
	}
	// This comes last, because a copy would inherit the set-group-ID bit and the default ACL of its parent.
	for _, dir := range dirs {
		if err := copyAttributes(filepath.Join(old, dir), filepath.Join(fresh, dir)); err != nil {
			return fmt.Errorf("keep /%s: %w", dir, t.e.Blame(t.spec.ID, err))
		}
	}
	return syncTree(fresh)
}

// checkInTemplate accepts a path that is missing from the layer only if the container has it from its template. A
// misspelled path, or one through a link of the template, would otherwise keep nothing without an error.
func (t *taskRun) checkInTemplate(ctx context.Context, name string) error {
	root, err := t.e.Root(ctx, t.spec)
	if err != nil {
		return err
	}
	_, found, err := lookUp(root, name)
	if err == nil && !found {
		return errors.New("the container's root has no such path; correct or omit it (volumes are always kept)")
	}
	return err
}
