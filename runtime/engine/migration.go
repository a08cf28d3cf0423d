package engine

import (
	"context"
	"io"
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

// Hold starts buffering the frames that arrive for a container that is about to be frozen.
func (m *Migration) Hold(s runtime.Spec) (runtime.BufferedPackets, error) {
	return m.network.Hold(s.NICs)
}

// Replay delivers frames that the source has buffered to the resumed container.
func (m *Migration) Replay(s runtime.Spec, frames [][]byte) error {
	return m.network.Replay(s.ID, s.NICs, frames)
}

// Checkpoint writes the memory and kernel state of a frozen container to the images directory. The container stays
// frozen. It calls ready when the images are complete. If pages is not nil, it receives the memory.
func (m *Migration) Checkpoint(
	s runtime.Spec, root, images string, pages *runtime.Pages, ready func(),
) ([]runtime.StepTime, error) {
	return m.checkpointer.dump(s, root, images, pages, false, ready)
}

// CheckpointLazily is like Checkpoint but omits most memory, for RestoreLazily.
func (m *Migration) CheckpointLazily(
	s runtime.Spec, root, images string, ready func(),
) ([]runtime.StepTime, error) {
	return m.checkpointer.dump(s, root, images, nil, true, ready)
}

// PIDs lists the container's processes.
func (m *Migration) PIDs(id int) ([]int, error) { return m.cgroups.PIDs(id) }

// PrepareCheckpoint starts CRIU for a Checkpoint to this directory while the container runs.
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
	if err := m.resources.prepareRestore(ctx, s, filepath.Join(m.dir.container(s.ID), "root")); err != nil {
		return err
	}
	return m.criu.Ready(images, 0)
}

// Restore recreates a checkpointed container with its processes frozen and its ports closed. Nothing runs before
// Resume, even if the agent dies.
func (m *Migration) Restore(ctx context.Context, s runtime.Spec, images string) ([]runtime.StepTime, error) {
	return m.restorer.restore(ctx, s, images, restoreOptions{})
}

// Stage returns the stage of the restore that PrepareRestore has prepared.
func (m *Migration) Stage(s runtime.Spec, images string) (runtime.Stage, error) {
	limit := s.Limits.RAM
	soft := s.Limits.SoftRAM
	softIsLower := limit == 0 || soft < limit
	if soft > 0 && softIsLower { // above it, the kernel reclaims at once
		limit = soft
	}
	return m.criu.Stage(m.resources.describe(s, filepath.Join(m.dir.container(s.ID), "root")), images, limit)
}

// SendTmpfs writes a round of runtime.TmpfsCopier.
func (m *Migration) SendTmpfs(
	ctx context.Context, s runtime.Spec, images string, w io.Writer,
) (runtime.TmpfsRound, error) {
	ct, pid, err := m.checkpointer.describeRunning(s, filepath.Join(m.dir.container(s.ID), "root"), nil, false)
	if err != nil {
		return runtime.TmpfsRound{}, err
	}
	return m.criu.SendTmpfs(ctx, ct, pid, images, w)
}

// ReceiveTmpfs takes a round for the restore that PrepareRestore has prepared.
func (m *Migration) ReceiveTmpfs(s runtime.Spec, images string, r io.Reader) error {
	return m.criu.ReceiveTmpfs(m.resources.describe(s, filepath.Join(m.dir.container(s.ID), "root")), images, r)
}

// ReleaseTmpfs calls runtime.TmpfsCopier.ReleaseTmpfs.
func (m *Migration) ReleaseTmpfs(images string) { m.criu.ReleaseTmpfs(images) }

// RestoreLazily is like Restore, but the listener in the images directory supplies the memory on demand.
func (m *Migration) RestoreLazily(ctx context.Context, s runtime.Spec, images string) ([]runtime.StepTime, error) {
	return m.restorer.restore(ctx, s, images, restoreOptions{lazy: true})
}

// WaitForCRIU waits until no checkpoint or restore uses these images, including one that a dead agent started.
func (m *Migration) WaitForCRIU(ctx context.Context, images string) error {
	return m.criu.WaitForCRIU(ctx, images)
}

// Broken reports whether an interrupted checkpoint has left CRIU's parasite code in a process of the container. Such a
// process cannot resume.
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

// WaitBooted calls Inspector.WaitBooted.
func (m *Migration) WaitBooted(ctx context.Context, s runtime.Spec) bool {
	return m.inspector.WaitBooted(ctx, s)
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

// ClassifyDiskFull calls Disks.ClassifyDiskFull.
func (m *Migration) ClassifyDiskFull(id int, err error) error {
	return m.disks.ClassifyDiskFull(id, err)
}

// SavedDir calls Snapshots.SavedDir.
func (m *Migration) SavedDir(id int) string { return m.snapshots.SavedDir(id) }

// CreateSavedDir calls Snapshots.CreateSavedDir.
func (m *Migration) CreateSavedDir(id int) (string, error) { return m.snapshots.CreateSavedDir(id) }

// Usage calls Stats.Usage.
func (m *Migration) Usage(id int) (runtime.Usage, error) { return m.stats.Usage(id) }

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

// ExecProcesses calls scanner.ExecProcesses.
func (m *Migration) ExecProcesses(id int) ([]runtime.Process, error) {
	return m.scanner.ExecProcesses(id)
}

// Recheck repeats the part of Scan that a frozen container needs; see runtime.ProcessScanner.Recheck.
func (m *Migration) Recheck(id int) (runtime.Scan, error) { return m.scanner.recheck(id, bounded) }
