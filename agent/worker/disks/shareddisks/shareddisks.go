// Package shareddisks keeps the replicated state's record of the disks in shared storage pools equal to what a host
// has, and clones the disks of another host for a migration or a takeover.
//
// The one rule for callers: call Publish after a disk was created or replaced, and before its container runs.
package shareddisks

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"golang.org/x/sync/errgroup"

	"github.com/vzcluster/vzcluster/agent/store"
	"github.com/vzcluster/vzcluster/agent/worker"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/cluster/state"
	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/disk/entry"
	"github.com/vzcluster/vzcluster/runtime/sys/wait"
)

// Registrar works on the shared disks of one host. All fields but Shared must be set.
type Registrar struct {
	Host      string
	Store     *store.Store
	Disks     worker.Disks
	Snapshots worker.Snapshots
	Shared    runtime.SharedDisks // nil: the host has no shared storage pool
}

func (r *Registrar) snapshotsDir(id int) string {
	return filepath.Join(r.Snapshots.SavedDir(id), runtime.SnapshotsDir)
}

// Refs returns the disks that this host has for a container and some of its volumes. It omits the volumes without
// data, and returns fs.ErrNotExist if there is no layer.
func (r *Registrar) Refs(id int, volumes []string) (refs cluster.DiskRefs, err error) {
	if r.Shared == nil {
		return refs, nil
	}
	images := r.Disks.ImagePaths(id, volumes)
	if refs.Layer, err = r.Shared.Ref(images[0]); err != nil {
		return refs, err
	}
	refs.Volumes = map[string]string{}
	for i, source := range volumes {
		ref, err := r.Shared.Ref(images[i+1])
		if errors.Is(err, fs.ErrNotExist) {
			continue
		} else if err != nil {
			return refs, err
		}
		refs.Volumes[source] = ref
	}
	refs.Snapshots = map[string]string{}
	dir := r.snapshotsDir(id)
	for _, name := range entry.OfSnapshots(dir) {
		ref, err := r.Shared.Ref(filepath.Join(dir, name))
		if err != nil && !errors.Is(err, fs.ErrNotExist) {
			return refs, err
		}
		if ref != "" {
			refs.Snapshots[name] = ref
		}
	}
	return refs, nil
}

// Publish records the disks of a container of this host. It needs no leader unless they have changed.
func (r *Registrar) Publish(ctx context.Context, c *cluster.Container) error {
	s := r.Store.State()
	if r.Shared == nil || len(s.StoragePools()) == 0 {
		return nil
	}
	refs, err := r.Refs(c.ID, c.ReplicatedVolumes())
	if errors.Is(err, fs.ErrNotExist) { // the record must outlast a layer that is missing
		return nil
	}
	if err != nil || isRecorded(refs, s.DiskRefs(c)) {
		return err
	}
	return r.report(ctx, c, "", refs)
}

// isRecorded reports whether a record says what a host has.
func isRecorded(has, record cluster.DiskRefs) bool {
	for source, ref := range has.Volumes {
		if record.Volumes[source] != ref {
			return false
		}
	}
	return has.Layer == record.Layer && maps.Equal(has.Snapshots, record.Snapshots)
}

func (r *Registrar) report(ctx context.Context, c *cluster.Container, operation string, refs cluster.DiskRefs) error {
	ctx, cancel := context.WithTimeout(ctx, store.ReadTimeout)
	defer cancel()
	report := state.ReportDisks{
		ID: c.ID, Created: c.Created, Host: r.Host, Generation: c.Generation, Operation: operation, Refs: refs,
	}
	if _, err := r.Store.Commit(ctx, report); err != nil {
		return fmt.Errorf("failed to record the disks of %s in shared storage pools: %w", c.Ref(), err)
	}
	return nil
}

// Announce records the disks that this host has received in a migration. Its commit makes them the current ones.
func (r *Registrar) Announce(ctx context.Context, op *cluster.Operation) error {
	s := r.Store.State()
	c := s.Container(op.Container)
	if c == nil || len(s.StoragePools()) == 0 {
		return nil
	}
	refs, err := r.Refs(c.ID, op.Volumes)
	needed := len(refs.All()) > 0 || s.UsesSharedStorage(c)
	if err != nil || !needed {
		return err
	}
	return r.report(ctx, c, op.ID, refs)
}

// Clone gives the target of a migration clones of the source's disks.
func (r *Registrar) Clone(ctx context.Context, op *cluster.Operation, refs cluster.DiskRefs) error {
	if r.Shared == nil {
		return errors.New("this host has no shared storage pool")
	}
	clones, err := r.snapshotClones(op.Container, refs.Snapshots)
	if err != nil {
		return err
	}
	for i, image := range r.Disks.ImagePaths(op.Container, op.Volumes) {
		ref := refs.Layer
		if i > 0 {
			ref = refs.Volumes[op.Volumes[i-1]]
		}
		if ref == "" {
			continue
		}
		if err := os.MkdirAll(filepath.Dir(image), 0o700); err != nil {
			return err
		}
		clones[image] = ref
	}
	return r.Shared.Clone(ctx, clones)
}

// snapshotClones creates the directories for the images of a container's snapshots, and returns the references by the
// paths of those images.
func (r *Registrar) snapshotClones(id int, refs map[string]string) (map[string]string, error) {
	clones := map[string]string{}
	for name, ref := range refs {
		if !filepath.IsLocal(name) || strings.Count(name, "/") != 1 {
			return nil, fmt.Errorf("%.80q is not the image of a snapshot", name)
		}
		if _, err := r.Snapshots.CreateSavedDir(id); err != nil {
			return nil, err
		}
		image := filepath.Join(r.snapshotsDir(id), name)
		if err := os.MkdirAll(filepath.Dir(image), 0o755); err != nil {
			return nil, err
		}
		clones[image] = ref
	}
	return clones, nil
}

// CheckTakeover fails unless this host can clone the layer and the volumes of a container.
func (r *Registrar) CheckTakeover(ctx context.Context, c *cluster.Container) error {
	s := r.Store.State()
	if why := s.Host(r.Host).StorageViolation(c.Need().Pools); why != "" {
		return fmt.Errorf("on %s, %s", r.Host, why)
	}
	if err := s.CheckDiskRefs(c); err != nil || r.Shared == nil {
		return err
	}
	refs := s.DiskRefs(c)
	refs.Snapshots = nil
	checked := make(chan error, 1) // a file server that is down blocks the calls
	go func() {
		var all errgroup.Group
		for _, ref := range refs.All() {
			all.Go(func() error { return r.Shared.Check(ctx, ref) })
		}
		checked <- all.Wait()
	}()
	select {
	case err := <-checked:
		return err
	case <-ctx.Done():
		return fmt.Errorf("the storage of %s does not answer %s", c.Ref(), r.Host)
	}
}

// Seize clones the layer and the volumes of a container that this host has taken over, as they are at one instant.
// Image returns the path for the clone of a volume, or of the layer for "". Seize returns those arguments, the layer
// first. It returns none if there is no data, or if this host has published its own disks already.
//
// It clones the snapshots at the same time, so that all disks share the waits for the storage. Image also returns the
// path for each of those, from its reference.
func (r *Registrar) Seize(
	ctx context.Context, c *cluster.Container, image func(volume string) string,
) (volumes []string, _ error) {
	refs := r.Store.State().DiskRefs(c)
	if own, _ := r.Refs(c.ID, nil); own.Layer != "" && own.Layer == refs.Layer {
		return nil, nil
	}
	disks := map[string]string{"": refs.Layer}
	maps.Copy(disks, refs.Volumes)
	clones := map[string]string{}
	for _, volume := range slices.Sorted(maps.Keys(disks)) {
		if disks[volume] != "" {
			volumes = append(volumes, volume)
			clones[image(volume)] = disks[volume]
		}
	}
	if len(clones) == 0 {
		return nil, nil
	}
	early := map[string]string{}
	for _, ref := range r.snapshotRefs(c) {
		early[image(ref)] = ref
	}
	snapshotsCloned := wait.Async(func() error { return r.Shared.Seize(ctx, early) })
	err := r.Shared.Seize(ctx, clones)
	_ = snapshotsCloned() // FinishTakeover repeats what has failed
	return volumes, err
}

// snapshotRefs returns the recorded disks of a container's snapshots, by the names of their images.
func (r *Registrar) snapshotRefs(c *cluster.Container) map[string]string {
	recorded := r.Store.State().DiskRefs(c).Snapshots
	refs := map[string]string{}
	for _, snap := range c.Snapshots {
		for _, name := range append(snap.Images(), snap.MemoryImage()) {
			if recorded[name] != "" {
				refs[name] = recorded[name]
			}
		}
	}
	return refs
}

// FinishTakeover gives a container whose other disks are in place the clones of its snapshots, and publishes them all.
// Image is the argument of Seize.
func (r *Registrar) FinishTakeover(ctx context.Context, c *cluster.Container, image func(string) string) error {
	own, _ := r.Refs(c.ID, nil) // without a layer, there are no snapshots
	lacking := r.snapshotRefs(c)
	maps.DeleteFunc(lacking, func(name, _ string) bool { return own.Snapshots[name] != "" })
	clones, err := r.snapshotClones(c.ID, lacking)
	if err != nil {
		return err
	}
	for to, ref := range clones {
		if _, err := os.Lstat(image(ref)); err != nil {
			continue
		}
		if err := r.Disks.RenameImage(image(ref), to); err != nil {
			return err
		}
		delete(clones, to)
	}
	if len(clones) > 0 {
		if err := r.Shared.Seize(ctx, clones); err != nil { // the former host may have them attached
			return err
		}
	}
	return r.Publish(ctx, c)
}

// Release returns nil if the leader allows this host to delete a disk.
func (r *Registrar) Release(ref string) error {
	return release(context.Background(), r.Store, state.ReleaseDisk{Ref: ref})
}

func release(ctx context.Context, st *store.Store, c state.ReleaseDisk) error {
	if err := st.State().CheckRelease(c.Ref); err != nil { // spares the log an entry at every attempt
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, store.ReadTimeout)
	defer cancel()
	_, err := st.Commit(ctx, c)
	return err
}
