package engine

import (
	"context"
	"path/filepath"
	"time"

	"github.com/vzcluster/vzcluster/runtime"
)

// Migration is the host as package migrate sees it, on the source and on the target. It implements the steps that only
// migrations take and delegates the others to the role that owns them.
type Migration struct {
	dir          dataDir
	images       runtime.Images
	roots        runtime.Roots
	disks        Disks
	oci          runtime.OCI
	cgroups      runtime.CgroupStats
	network      runtime.NetworkTransfer
	criu         runtime.Checkpointer
	inspector    *Inspector
	lifecycle    *Lifecycle
	directories  *Directories
	snapshots    *Snapshots
	stats        *Stats
	scanner      *scanner
	resources    *resources
	checkpointer *Checkpointer
	restorer     *restorer
}

// Hold keeps the frames that come for a frozen container from now on.
func (m *Migration) Hold(s runtime.Spec) (runtime.Held, error) { return m.network.Hold(s.NICs) }

// Replay hands frames that were held elsewhere to a container that goes on here.
func (m *Migration) Replay(s runtime.Spec, frames [][]byte) error {
	return m.network.Replay(s.ID, s.NICs, frames)
}

// Checkpoint writes the memory and kernel state of a frozen container into the images folder; it stays frozen.
// Ready is called when the images are complete. Pages takes the memory in place of files, as runtime.Checkpoint says.
func (m *Migration) Checkpoint(s runtime.Spec, root, images string, pages *runtime.Pages, ready func()) error {
	return m.checkpointer.dump(s, root, images, pages, false, ready)
}

// CheckpointLazily is a Checkpoint that leaves out memory, for RestoreLazily.
func (m *Migration) CheckpointLazily(s runtime.Spec, root, images string, ready func()) error {
	return m.checkpointer.dump(s, root, images, nil, true, ready)
}

// PIDs lists the container's processes.
func (m *Migration) PIDs(id int) ([]int, error) { return m.cgroups.PIDs(id) }

// PrepareCheckpoint makes ready what a Checkpoint into this folder needs, while the container runs.
func (m *Migration) PrepareCheckpoint(id int, images string) error {
	st, err := m.oci.Status(id)
	if err != nil {
		return err
	}
	return m.criu.Ready(images, st.PID)
}

// PrepareRestore prepares a restore from this directory while the source still runs. It does not mount the root,
// because the layer is still being written.
func (m *Migration) PrepareRestore(ctx context.Context, s runtime.Spec, images string) error {
	if _, err := m.images.Path(s.Template); err != nil { // mounts the template
		return err
	}
	if err := m.roots.Prepare(s); err != nil {
		return err
	}
	if err := m.resources.makeReady(ctx, s, filepath.Join(m.dir.container(s.ID), "root")); err != nil {
		return err
	}
	return m.criu.Ready(images, 0)
}

// Restore makes a copy of a checkpointed container here and holds it: it is frozen, its port is closed, and nothing of
// it has run when Restore returns. It stays so even if the agent dies. Resume lets it go on. Split and fill may be nil. Split changes the
// images of memory, which CRIU reads when there are namespaces and mounts. Fill is called as soon as the memory of the processes may be
// written, and goes on beside the rest.
func (m *Migration) Restore(ctx context.Context, s runtime.Spec, images string, split, fill func() error) error {
	return m.restorer.restore(ctx, s, images, restoring{split: split, fill: fill})
}

// RestoreLazily is a Restore after which processes lack memory. Whoever listens in the images folder brings it.
func (m *Migration) RestoreLazily(ctx context.Context, s runtime.Spec, images string) error {
	return m.restorer.restore(ctx, s, images, restoring{lazy: true})
}

// Settle returns when no checkpoint or restore with these images, begun by an agent that died, is under way any more.
func (m *Migration) Settle(ctx context.Context, images string) error {
	return m.criu.Settle(ctx, images)
}

// Broken says whether a checkpoint that did not come to its end has left code of its own inside a process of the
// container: such a process cannot go on.
func (m *Migration) Broken(id int) (bool, error) {
	pids, err := m.cgroups.PIDs(id)
	if err != nil {
		return false, err
	}
	return m.criu.Infected(pids), nil
}

// Status calls Inspector.Status.
func (m *Migration) Status(id int) (runtime.Status, error) { return m.inspector.Status(id) }

// Wait calls Inspector.Wait.
func (m *Migration) Wait(ctx context.Context, id int) error { return m.inspector.Wait(ctx, id) }

// Start calls Lifecycle.Start.
func (m *Migration) Start(ctx context.Context, s runtime.Spec) error {
	return m.lifecycle.Start(ctx, s)
}

// Stop calls Lifecycle.Stop.
func (m *Migration) Stop(ctx context.Context, id int, timeout time.Duration) error {
	return m.lifecycle.Stop(ctx, id, timeout)
}

// Kill calls Lifecycle.Kill.
func (m *Migration) Kill(ctx context.Context, id int) error { return m.lifecycle.Kill(ctx, id) }

// Root calls Lifecycle.Root.
func (m *Migration) Root(ctx context.Context, s runtime.Spec) (string, error) {
	return m.lifecycle.Root(ctx, s)
}

// Destroy calls Directories.Destroy.
func (m *Migration) Destroy(ctx context.Context, id int) error { return m.directories.Destroy(ctx, id) }

// Blame calls Disks.Blame.
func (m *Migration) Blame(id int, err error) error { return m.disks.Blame(id, err) }

// Saved calls Snapshots.Saved.
func (m *Migration) Saved(id int) string { return m.snapshots.Saved(id) }

// MakeSaved calls Snapshots.MakeSaved.
func (m *Migration) MakeSaved(id int) (string, error) { return m.snapshots.MakeSaved(id) }

// Usage calls Stats.Usage.
func (m *Migration) Usage(id int) (runtime.Usage, error) { return m.stats.Usage(id) }

// Traffic calls Stats.Traffic.
func (m *Migration) Traffic(id int) (runtime.Traffic, error) { return m.stats.Traffic(id) }

// Freeze calls Checkpointer.Freeze.
func (m *Migration) Freeze(ctx context.Context, id int) error { return m.checkpointer.Freeze(ctx, id) }

// AssertFrozen calls Checkpointer.AssertFrozen.
func (m *Migration) AssertFrozen(ctx context.Context, id int) (thawed bool, err error) {
	return m.checkpointer.AssertFrozen(ctx, id)
}

// Thaw calls Checkpointer.Thaw.
func (m *Migration) Thaw(ctx context.Context, s runtime.Spec) error {
	return m.checkpointer.Thaw(ctx, s)
}

// BeginCheckpoint calls Checkpointer.BeginCheckpoint.
func (m *Migration) BeginCheckpoint(s runtime.Spec, root, images string, pages *runtime.Pages, lazy bool) error {
	return m.checkpointer.BeginCheckpoint(s, root, images, pages, lazy)
}

// Resume calls restorer.Resume.
func (m *Migration) Resume(ctx context.Context, s runtime.Spec, opened func()) error {
	return m.restorer.Resume(ctx, s, opened)
}

// Scan calls scanner.Scan.
func (m *Migration) Scan(id int) (runtime.Scan, error) { return m.scanner.Scan(id) }

// Outsiders calls scanner.Outsiders.
func (m *Migration) Outsiders(id int) ([]runtime.Process, error) { return m.scanner.Outsiders(id) }

// Databases calls scanner.Databases.
func (m *Migration) Databases(id int) ([]runtime.Process, error) { return m.scanner.Databases(id) }

// Footprint calls scanner.Footprint.
func (m *Migration) Footprint(id int) (runtime.Footprint, error) { return m.scanner.Footprint(id) }
