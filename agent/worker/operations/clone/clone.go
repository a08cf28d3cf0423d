// Package clone has the task that gives a new container the disks of another one, and optionally its memory.
//
// The one rule for callers: the task's container is the clone if cluster.Task.Source is set, and else the original.
package clone

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/vzcluster/vzcluster/agent/ownership"
	"github.com/vzcluster/vzcluster/agent/worker"
	"github.com/vzcluster/vzcluster/agent/worker/disks/origin"
	"github.com/vzcluster/vzcluster/agent/worker/operations"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/disk/entry"
	"github.com/vzcluster/vzcluster/runtime/files/rootdir"
	"github.com/vzcluster/vzcluster/runtime/sys/atomicfile"
)

// Maker makes clones on this host. All fields must be set.
type Maker struct {
	Origin *origin.Service
	Cloner worker.Cloner
	// Admit sets the host's memory aside for a start until done is called, which is also due after an error.
	Admit func(*cluster.Container) (done func(), err error)
}

// task makes one clone.
type task struct {
	*operations.Task
	maker Maker
	to    runtime.Spec // of the clone
}

// Run is the operations.Func of cluster.OpClone.
func (m Maker) Run(ctx context.Context, t *operations.Task) error {
	if t.Params.Memory { // the task starts it
		admitted, err := m.Admit(t.Container)
		defer admitted()
		if err != nil {
			return err
		}
	}
	return t.WithData(ctx, neededData(t.Params), func() error {
		clone, err := prepare(ctx, t)
		if err != nil {
			return err
		}
		to, err := t.SpecOf(clone)
		if err != nil {
			return err
		}
		if err := (task{t, m, to}).clone(ctx); err != nil || clone.ID == t.Container.ID {
			return err
		}
		return t.Guard.Confirm(ctx, clone)
	})
}

// neededData returns what the task's container must have.
func neededData(p *cluster.Task) ownership.Need {
	readsVolumes := p.Snapshot == "" && len(p.Copies) > 0
	switch {
	case p.Source != 0:
		return ownership.Nothing
	case p.Memory, readsVolumes:
		return ownership.Everything
	}
	return ownership.Layer
}

// prepare returns the clone once the host has its records, its template, and the addresses that its memory needs.
func prepare(ctx context.Context, t *operations.Task) (*cluster.Container, error) {
	clone, err := t.Store.Read(ctx, t.Params.Clone)
	if err != nil {
		return nil, err
	}
	need := ownership.Nothing
	if len(t.Params.Copies) > 0 {
		need = ownership.Everything // its new volumes get their records
	}
	if err := t.Guard.Prepare(ctx, clone, need); err != nil {
		return nil, err
	}
	if t.Params.Memory {
		if clone = t.Store.WaitDHCP(ctx, clone); clone.AwaitsDHCP(time.Now()) {
			return nil, errors.New("the DHCP server has not given the clone an address")
		}
	}
	return clone, t.Templates.Ensure(ctx, clone.Digest)
}

// clone copies the layer and volumes, as they are or as they were at a snapshot, to the new container. That container
// gets a machine-id and host keys of its own when it starts.
func (t task) clone(ctx context.Context) error {
	if t.Params.Memory {
		return memoryClone{t}.run(ctx)
	}
	if err := t.cloneDisks(ctx); err != nil {
		return err
	}
	// The files are removed through the overlay, which keeps its index consistent.
	root, err := t.RootFS.MountOnHost(t.to, "", "")
	if err == nil {
		err = removeMachineIdentity(root)
	}
	if err == nil {
		err = atomicfile.SyncFS(root)
	}
	return errors.Join(err, t.RootFS.Unmount(t.to.ID))
}

func (t task) cloneDisks(ctx context.Context) (err error) {
	if t.Params.Snapshot != "" {
		err = t.cloneSnapshot(ctx)
	} else {
		var volumes []runtime.VolumeCopy
		for source := range t.Params.Copies {
			volumes = append(volumes, t.copyOf(source))
		}
		layer := runtime.VolumeCopy{Storage: cmp.Or(t.to.Storage, runtime.LocalPool)}
		if layer.Image, err = t.Layers.NextImage(t.to.ID); err == nil {
			err = t.CopyDisks(ctx, layer, volumes, "")
		}
	}
	if err == nil {
		err = t.Layers.ExchangeLayer(t.to)
	}
	if err == nil {
		err = t.Layers.ExchangeVolumes(t.to)
	}
	if err != nil {
		return errors.Join(err, t.Layers.DropNextLayer(t.to.ID))
	}
	return nil
}

// cloneSnapshot makes the next layer and volumes of a clone from a snapshot, which another host may have.
func (t task) cloneSnapshot(ctx context.Context) (err error) {
	source, err := t.Store.Read(ctx, cmp.Or(t.Params.Source, t.Container.ID))
	if err != nil {
		return err
	}
	scratch := filepath.Join(filepath.Dir(t.Snapshots.SavedDir(t.to.ID)), "fetched")
	if err := t.Disks.RemoveImages(scratch); err != nil {
		return err
	}
	defer func() { err = errors.Join(err, t.Disks.RemoveImages(scratch)) }()

	f := fetcher{origin: t.maker.Origin, source: source, scratch: scratch, missing: maps.Clone(t.Params.Copies)}
	withLayer := t.Params.Digest == "" // otherwise the template has the files
	if err := f.fetch(ctx, t.Params.Snapshot, withLayer); err != nil {
		return err
	}
	if t.Params.VolumesFrom != "" {
		if err := f.fetch(ctx, t.Params.VolumesFrom, false); err != nil {
			return err
		}
	}
	if _, err = t.Layers.NextLayer(ctx, t.to, f.layer, f.volumes...); err != nil {
		return err
	}
	return t.copyReadOnly(ctx, f.missing)
}

// fetcher collects the images of a clone from the snapshots of its original.
type fetcher struct {
	origin  *origin.Service
	source  *cluster.Container
	scratch string            // a directory for the images of another host
	missing map[string]string // the part of cluster.Task.Copies that has no image yet

	layer   string
	volumes []runtime.VolumeCopy
}

// fetch adds the missing volumes that a snapshot holds, and optionally its layer.
func (f *fetcher) fetch(ctx context.Context, snapshot string, withLayer bool) error {
	snap := f.source.Snapshot(snapshot)
	if snap == nil {
		return fmt.Errorf("%s no longer has the snapshot %s", f.source.Ref(), snapshot)
	}
	var names []string
	if withLayer {
		names = append(names, entry.Layer(""))
	}
	volumes := slices.DeleteFunc(operations.ImagesIn("", snap.Volumes),
		func(v runtime.VolumeCopy) bool { return f.missing[v.Source] == "" })
	for _, v := range volumes {
		names = append(names, v.Image)
	}
	dir, err := f.origin.Fetch(ctx, f.source, snapshot, names, f.scratch)
	if err != nil {
		return err
	}

	if withLayer {
		f.layer = entry.Layer(dir)
	}
	for _, v := range volumes {
		original := v.Source
		v.Source = f.missing[original]
		v.Image = filepath.Join(dir, v.Image)
		f.volumes = append(f.volumes, v)
		delete(f.missing, original)
	}
	return nil
}

// copyReadOnly copies the volumes that a snapshot lacks because the original only reads them.
func (t task) copyReadOnly(ctx context.Context, copies map[string]string) error {
	for source := range copies {
		if err := t.Guard.Prepare(ctx, t.Container, ownership.Everything); err != nil {
			return err
		}
		if err := t.Layers.CopyVolume(ctx, t.Spec, t.copyOf(source)); err != nil {
			return err
		}
	}
	return nil
}

// copyOf describes the clone's copy of a volume of the original.
func (t task) copyOf(source string) runtime.VolumeCopy {
	copied := t.Params.Copies[source]
	image := t.Layers.NextVolumeImage(t.to.ID, copied)
	return runtime.VolumeCopy{Source: source, Image: image, Storage: poolOf(t.to, copied)}
}

// poolOf returns the storage pool of a volume that a container mounts.
func poolOf(spec runtime.Spec, source string) string {
	for _, m := range spec.Mounts {
		if m.Source == source && m.Storage != "" {
			return m.Storage
		}
	}
	return runtime.LocalPool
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
