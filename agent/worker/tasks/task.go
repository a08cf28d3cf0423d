package tasks

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/vzcluster/vzcluster/agent/worker"
	"github.com/vzcluster/vzcluster/agent/worker/pooledmemory"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/disk/blockcopy"
	"github.com/vzcluster/vzcluster/runtime/files/rootdir"
	"github.com/vzcluster/vzcluster/runtime/sys/atomicfile"
)

// partialSuffix ends the name of a snapshot that is not complete yet.
const partialSuffix = ".new"

// task is one operation on the data of a container.
type task struct {
	runner *Runner
	spec   runtime.Spec
	params *cluster.Task
	c      *cluster.Container
	pause  *time.Duration // is raised to the longest one that a copy of the disks causes
}

func (t *task) pausedFor(d time.Duration) { *t.pause = max(*t.pause, d) }

// copyPasses runs the passes of a copy. The last one runs while the container and the other writers are frozen.
func (t *task) copyPasses(ctx context.Context, disks runtime.LayerCopy, writers []int, keep string) error {
	st, err := t.runner.Inspector.Status(t.spec.ID)
	if err != nil {
		return err
	}
	last := func() error { return disks.Pass(ctx, true) }
	for _, id := range writers {
		inner := last
		last = func() error { return t.runner.Checkpointer.WhileFrozen(ctx, id, inner) }
	}
	if st.Running || len(writers) > 0 {
		for range 2 { // the second pass copies what was written during the first, which may have been long
			if err := disks.Pass(ctx, false); err != nil {
				return err
			}
		}
	}
	withMemory := keep != "" && t.params.Memory
	if !st.Running {
		if withMemory {
			if err := t.copyMemory(ctx, keep); err != nil {
				return err
			}
		}
		return last()
	}
	freeze := t.runner.Checkpointer.FreezeForFiles
	if withMemory {
		freeze = t.runner.Checkpointer.Freeze
	}
	frozen := time.Now()
	if err := freeze(ctx, t.spec.ID); err != nil {
		return errors.Join(err, t.runner.Checkpointer.Thaw(context.WithoutCancel(ctx), t.spec))
	}
	images := filepath.Join(keep, worker.SnapshotMemory)
	if withMemory {
		err = t.runner.Checkpointer.SaveMemory(ctx, t.spec, images)
	}
	if err == nil {
		err = last()
	}
	if errors.Is(err, runtime.ErrBroken) {
		// The reconciler restarts it.
		return errors.Join(err, t.runner.Lifecycle.Kill(context.WithoutCancel(ctx), t.spec.ID))
	}
	err = errors.Join(err, t.runner.Checkpointer.Thaw(context.WithoutCancel(ctx), t.spec))
	t.pausedFor(time.Since(frozen))
	if err != nil || !withMemory {
		return err
	}
	return t.runner.Checkpointer.CompressMemory(ctx, images, t.params.Expires != "")
}

func (t *task) deleteSnapshot(ctx context.Context) error {
	if err := t.runner.RootFS.UnmountOnHost(t.spec.ID, t.params.Snapshot); err != nil {
		return err
	}
	dir := t.snapshotDir(t.params.Snapshot)
	return errors.Join(t.removeSnapshot(ctx, dir), t.removeSnapshot(ctx, dir+partialSuffix))
}

// removeMachineIdentity removes the machine ID and SSH host keys. It follows no link out of the layer, which the
// container controls.
func removeMachineIdentity(layer string) error {
	root, err := os.OpenRoot(layer)
	if err != nil {
		return fmt.Errorf("failed to reset the clone's machine ID and SSH host keys: %w", err)
	}
	defer root.Close()
	remove := func(name string) error {
		if st, err := root.Lstat(name); err != nil || !st.Mode().IsRegular() || st.Size() == 0 { // as in the template
			return nil
		}
		return root.Remove(name)
	}
	err = cmp.Or(remove("etc/machine-id"), remove("var/lib/dbus/machine-id"))
	for dir, keys := range map[string]string{"etc/ssh": "ssh_host_*", "etc/dropbear": "dropbear_*_host_key*"} {
		for e, noDirectory := range rootdir.Entries(root, dir) {
			if noDirectory != nil {
				break
			}
			if isKey, _ := filepath.Match(keys, e.Name()); isKey { // the pattern is valid
				err = cmp.Or(err, remove(dir+"/"+e.Name()))
			}
		}
	}
	if err != nil {
		return fmt.Errorf("failed to reset the clone's machine ID and SSH host keys: %w", err)
	}
	return nil
}

func (t *task) snapshotDir(name string) string {
	return worker.SnapshotDir(t.runner.Snapshots, t.spec.ID, name)
}

// snapshot copies the layer and the volumes while the container runs. It then freezes the container to copy the
// remaining changes and, if requested, the memory.
func (t *task) snapshot(ctx context.Context) (bytes int64, err error) {
	dir := t.snapshotDir(t.params.Snapshot)
	if _, err := os.Stat(dir); err == nil {
		return worker.DiskUsage(dir) // an earlier agent created it but did not report it
	}
	if _, err := t.runner.Snapshots.CreateSavedDir(t.spec.ID); err != nil {
		return 0, err
	}
	partial := dir + partialSuffix
	if err := t.removeSnapshot(ctx, partial); err != nil {
		return 0, err
	}
	defer func() {
		if err != nil {
			err = errors.Join(err, t.removeSnapshot(context.WithoutCancel(ctx), partial))
		}
	}()
	if err := os.MkdirAll(partial, 0o755); err != nil {
		return 0, fmt.Errorf("failed to create the snapshot directory: %w", err)
	}
	volumes := imagesIn(partial, t.c.CopiedVolumes(t.params.Volumes))
	layer := runtime.VolumeCopy{Image: filepath.Join(partial, runtime.LayerImage)}
	if err := t.copyDisks(ctx, layer, volumes, partial); err != nil {
		return 0, err
	}
	if bytes, err = worker.DiskUsage(partial); err != nil {
		return 0, err
	}
	return bytes, renameDurably(partial, dir)
}

// copyDisks copies the layer and volumes, as they are at one instant, to new images. If keep is not empty, the memory
// of a snapshot goes into that directory.
func (t *task) copyDisks(
	ctx context.Context, layer runtime.VolumeCopy, volumes []runtime.VolumeCopy, keep string,
) error {
	var sources []string
	for _, v := range volumes {
		sources = append(sources, v.Source)
	}
	writesWaited := t.runner.Disks.WatchWrites(t.spec.ID, sources)
	defer func() { t.pausedFor(writesWaited()) }()
	disks, err := t.runner.Layers.CopyLayer(t.spec, layer, keep != "" && t.params.Memory, volumes...)
	if err != nil {
		return err
	}
	if err = t.copyPasses(ctx, disks, otherWriters(t.runner.Store.State(), t.c, volumes), keep); err == nil {
		err = disks.Finish()
	}
	return errors.Join(err, disks.Close())
}

// copyMemory copies the memory of a suspended container into the directory keep.
func (t *task) copyMemory(ctx context.Context, keep string) error {
	is, err := t.runner.Suspender.Suspension(t.spec.ID)
	if err != nil {
		return err
	}
	if is != runtime.Suspended {
		return errors.New("cannot save memory: the container is not running")
	}
	return blockcopy.CopyTree(ctx, t.runner.Checkpointer.MemoryDir(t.spec.ID),
		filepath.Join(keep, worker.SnapshotMemory))
}

func (t *task) removeSnapshot(ctx context.Context, dir string) error {
	if err := t.runner.Checkpointer.ClearImages(ctx, filepath.Join(dir, worker.SnapshotMemory)); err != nil {
		return err
	}
	if err := t.runner.Disks.RemoveImages(dir); err != nil {
		return fmt.Errorf("failed to delete a snapshot: %w", err)
	}
	return nil
}

// switchTo replaces the layer and volumes with copies of the snapshot's. Next has the settings of the snapshot.
func (t *task) switchTo(ctx context.Context, r replacement, next runtime.Spec) error {
	dir := t.snapshotDir(t.params.Snapshot)
	if err := t.runner.Checkpointer.ClearImages(ctx, r.images()); err != nil {
		return err
	}
	if r.withMemory() {
		if err := t.fetchMemory(ctx, dir, r.images()); err != nil {
			return fmt.Errorf("%w; use --discard-memory to boot from the snapshot's disk", err)
		}
	}
	volumes := slices.DeleteFunc(imagesIn(dir, t.c.Snapshot(t.params.Snapshot).Volumes),
		func(v runtime.VolumeCopy) bool { return !slices.Contains(r.volumes(), v.Source) })
	if _, err := t.runner.Layers.NextLayer(ctx, next, filepath.Join(dir, runtime.LayerImage), volumes...); err != nil {
		return err
	}
	if !r.withMemory() {
		return r.exchange(ctx, next)
	}
	if err := atomicfile.SyncFS(r.images()); err != nil {
		return err
	}
	// The restore checks the files too, but this refusal does not interrupt the container.
	if err := t.checkMounts(ctx, r); err != nil {
		return err
	}
	return r.exchangeWithMemory(ctx, t.spec, next)
}

// fetchMemory copies the checkpoint of the snapshot in a directory, if this host can restore it.
func (t *task) fetchMemory(ctx context.Context, snapshot, to string) error {
	memory, done, err := pooledmemory.OpenSnapshot(t.runner.Images, snapshot)
	if err != nil {
		return err
	}
	defer done()
	if err := t.runner.Checkpointer.CheckRestore(memory); err != nil {
		return err
	}
	return blockcopy.CopyTree(ctx, memory, to)
}

// checkMounts refuses memory that no longer matches the mounts that the switch leaves as they are: a database would
// write its old pages over newer ones.
func (t *task) checkMounts(ctx context.Context, r replacement) error {
	err := t.runner.Checkpointer.CheckOpenFiles(ctx, t.spec, r.images())
	var changed runtime.ChangedFilesError
	if !errors.As(err, &changed) {
		return err
	}
	changed = slices.DeleteFunc(slices.Clone(changed),
		func(path string) bool { return slices.Contains(r.volumes(), sourceOf(t.c.Mounts, path)) })
	if len(changed) == 0 {
		return nil
	}
	return fmt.Errorf("the switch does not restore all mounts, and %w; "+
		"use --discard-memory to boot from the snapshot's disk", changed)
}

// freezeFor calls do while no process of the container runs. The container stays frozen unless there is an error.
func (t *task) freezeFor(ctx context.Context, do func() error) error {
	st, err := t.runner.Inspector.Status(t.spec.ID)
	if err != nil {
		return err
	}
	if !st.Running {
		return do()
	}
	if err = t.runner.Checkpointer.Freeze(ctx, t.spec.ID); err == nil {
		err = do()
	}
	if err != nil {
		return errors.Join(err, t.runner.Checkpointer.Thaw(context.WithoutCancel(ctx), t.spec))
	}
	return nil
}

// clone copies the layer and volumes, as they are or as they were at a snapshot, to the new container. That container
// gets a machine-id and host keys of its own when it starts.
func (t *task) clone(ctx context.Context, to runtime.Spec) error {
	if t.params.Memory {
		return memoryClone{t, to}.run(ctx)
	}
	if err := t.cloneDisks(ctx, to); err != nil {
		return err
	}
	// The files are removed through the overlay, which keeps its index consistent.
	root, err := t.runner.RootFS.MountOnHost(to, "", "")
	if err == nil {
		err = removeMachineIdentity(root)
	}
	if err == nil {
		err = atomicfile.SyncFS(root)
	}
	return errors.Join(err, t.runner.RootFS.Unmount(to.ID))
}

func (t *task) cloneDisks(ctx context.Context, to runtime.Spec) (err error) {
	if t.params.Snapshot != "" {
		err = t.cloneSnapshot(ctx, to)
	} else {
		var volumes []runtime.VolumeCopy
		for source, copied := range t.params.Copies {
			image := t.runner.Layers.NextVolumeImage(to.ID, copied)
			volumes = append(volumes, runtime.VolumeCopy{Source: source, Image: image, Storage: poolOf(to, copied)})
		}
		layer := runtime.VolumeCopy{Storage: cmp.Or(to.Storage, runtime.LocalPool)}
		if layer.Image, err = t.runner.Layers.NextImage(to.ID); err == nil {
			err = t.copyDisks(ctx, layer, volumes, "")
		}
	}
	if err == nil {
		err = t.runner.Layers.ExchangeLayer(to)
	}
	if err == nil {
		err = t.runner.Layers.ExchangeVolumes(to)
	}
	if err != nil {
		return errors.Join(err, t.runner.Layers.DropNextLayer(to.ID))
	}
	return nil
}

// cloneSnapshot makes the next layer and volumes of a clone from a snapshot, which another host may have.
func (t *task) cloneSnapshot(ctx context.Context, to runtime.Spec) (err error) {
	source, err := t.runner.Store.Read(ctx, cmp.Or(t.params.Source, t.c.ID))
	if err != nil {
		return err
	}
	snap := source.Snapshot(t.params.Snapshot)
	if snap == nil {
		return fmt.Errorf("%s no longer has the snapshot %s", source.Ref(), t.params.Snapshot)
	}
	var names []string
	if t.params.Digest == "" { // otherwise the template has the files
		names = append(names, runtime.LayerImage)
	}
	var volumes []runtime.VolumeCopy
	for _, v := range imagesIn("", snap.Volumes) {
		if v.Source = t.params.Copies[v.Source]; v.Source != "" {
			volumes = append(volumes, v)
			names = append(names, v.Image)
		}
	}
	scratch := filepath.Join(filepath.Dir(t.runner.Snapshots.SavedDir(to.ID)), "fetched")
	if err := t.runner.Disks.RemoveImages(scratch); err != nil {
		return err
	}
	defer func() { err = errors.Join(err, t.runner.Disks.RemoveImages(scratch)) }()
	dir, err := t.runner.Origin.Fetch(ctx, source, snap.Name, names, scratch)
	if err != nil {
		return err
	}
	layer := ""
	if t.params.Digest == "" {
		layer = filepath.Join(dir, runtime.LayerImage)
	}
	for i := range volumes {
		volumes[i].Image = filepath.Join(dir, volumes[i].Image)
	}
	_, err = t.runner.Layers.NextLayer(ctx, to, layer, volumes...)
	return err
}

// reinstall replaces the layer with one that holds only the paths to keep. The old layer stays intact until then.
func (t *task) reinstall(ctx context.Context, r replacement) error {
	fresh, err := t.runner.Layers.NextLayer(ctx, t.spec, "")
	if err == nil && len(t.params.Keep) > 0 {
		err = t.freezeFor(ctx, func() error { return t.keep(ctx, fresh) })
	}
	if err != nil {
		return err
	}
	return r.exchange(ctx, t.spec)
}

// keep copies the paths to keep into the layer fresh. The container must be frozen or stopped.
func (t *task) keep(ctx context.Context, fresh string) error {
	old, err := t.runner.Layers.Layer(t.spec.ID)
	if errors.Is(err, fs.ErrNotExist) { // it was never started
		return nil
	} else if err != nil {
		return err
	}
	k := keeper{old: old, fresh: fresh, base: t.spec.UIDBase}
	k.root = func() (string, error) { return t.runner.Lifecycle.Root(ctx, t.spec) }
	defer k.close()
	for _, path := range t.params.Keep {
		if slices.ContainsFunc(t.params.Keep, func(outer string) bool { return strings.HasPrefix(path, outer+"/") }) {
			continue
		}
		if err := k.keep(ctx, strings.TrimPrefix(path, "/")); err != nil {
			return fmt.Errorf("failed to keep %s: %w", path, t.runner.DiskStats.ClassifyDiskFull(t.spec.ID, err))
		}
	}
	if err := k.finish(); err != nil {
		return t.runner.DiskStats.ClassifyDiskFull(t.spec.ID, err)
	}
	return atomicfile.SyncFS(fresh)
}
