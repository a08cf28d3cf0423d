package engine

import (
	"context"
	"io"

	"github.com/vzcluster/vzcluster/runtime"
)

// Migration implements the steps that only migrations take, on the source and on the target.
type Migration struct {
	*scanner
	*restorer

	dir          dataDir
	templates    runtime.Templates
	roots        runtime.Roots
	oci          runtime.OCI
	cgroups      runtime.CgroupStats
	network      runtime.NetworkTransfer
	criu         runtime.Checkpointer
	resources    *resources
	checkpointer *Checkpointer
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
	if _, err := m.templates.Path(s.Template); err != nil { // mounts the template
		return err
	}
	if err := m.roots.Prepare(s); err != nil {
		return err
	}
	if err := m.resources.prepareRestore(ctx, s, m.dir.root(s.ID)); err != nil {
		return err
	}
	return m.criu.Ready(images, 0)
}

// Restore recreates a checkpointed container with its processes frozen and its ports closed. Nothing runs before
// Resume, even if the agent dies.
func (m *Migration) Restore(ctx context.Context, s runtime.Spec, images string) ([]runtime.StepTime, error) {
	return m.restore(ctx, s, images, restoreOptions{})
}

// Stage returns the stage of the restore that PrepareRestore has prepared.
func (m *Migration) Stage(s runtime.Spec, images string) (runtime.Stage, error) {
	limit := s.Limits.RAM
	soft := s.Limits.SoftRAM
	softIsLower := limit == 0 || soft < limit
	if soft > 0 && softIsLower { // above it, the kernel reclaims at once
		limit = soft
	}
	return m.criu.Stage(m.resources.describe(s, m.dir.root(s.ID)), images, limit)
}

// SendTmpfs writes a round of runtime.TmpfsCopier.
func (m *Migration) SendTmpfs(
	ctx context.Context, s runtime.Spec, images string, w io.Writer,
) (runtime.TmpfsRound, error) {
	ct, pid, err := m.checkpointer.describeRunning(s, m.dir.root(s.ID), nil, false)
	if err != nil {
		return runtime.TmpfsRound{}, err
	}
	return m.criu.SendTmpfs(ctx, ct, pid, images, w)
}

// ReceiveTmpfs takes a round for the restore that PrepareRestore has prepared.
func (m *Migration) ReceiveTmpfs(s runtime.Spec, images string, r io.Reader) error {
	return m.criu.ReceiveTmpfs(m.resources.describe(s, m.dir.root(s.ID)), images, r)
}

// ReleaseTmpfs calls runtime.TmpfsCopier.ReleaseTmpfs.
func (m *Migration) ReleaseTmpfs(images string) { m.criu.ReleaseTmpfs(images) }

// RestoreLazily is like Restore, but the listener in the images directory supplies the memory on demand.
func (m *Migration) RestoreLazily(ctx context.Context, s runtime.Spec, images string) ([]runtime.StepTime, error) {
	return m.restore(ctx, s, images, restoreOptions{lazy: true})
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

// Recheck repeats the part of Scan that a frozen container needs; see runtime.ProcessScanner.Recheck.
func (m *Migration) Recheck(id int) (runtime.Scan, error) { return m.recheck(id, bounded) }
