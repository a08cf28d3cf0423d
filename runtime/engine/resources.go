package engine

import (
	"context"
	"errors"
	"fmt"
	"sync"

	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/engine/session"
	"github.com/vzcluster/vzcluster/runtime/sys/wait"
)

// resources creates and releases the kernel objects of a container, for both boots and restores.
type resources struct {
	oci      runtime.OCI
	cgroups  runtime.Cgroups
	network  runtime.Ports
	roots    runtime.Roots
	sessions *session.Manager
	stats    *Stats
	prover   *prover
	waits    *sync.Map // CTID -> runtime.Waits, from Freeze to Thaw
}

func (r *resources) describe(s runtime.Spec, root string) runtime.Checkpoint {
	id := s.ID
	binds, masked := r.oci.Checkpoint(s, root, r.cgroups.Path(id))
	return runtime.Checkpoint{
		Root: root, Binds: binds, Masked: masked, Cgroup: r.cgroups.Path(id), Freezer: r.cgroups.Freezer(id),
		UID: s.UIDBase, Devices: r.roots.TmpfsDevices(s), Shared: runtime.SharedPaths(s.Mounts),
		PIDs: func() ([]int, error) { return r.cgroups.PIDs(id) },
		CPUs: func() ([]int, error) { return r.cgroups.CPUs(id) },
	}
}

// prepareRestore creates the cgroup, runc's record and the host side of the network for a restore.
func (r *resources) prepareRestore(ctx context.Context, s runtime.Spec, root string) error {
	if err := r.createCgroup(s); err != nil { // Resume sets the rest
		return err
	}
	if err := r.oci.Prepare(s, root, r.cgroups.Path(s.ID)); err != nil {
		return err
	}
	r.cgroups.Expect(s.ID)
	return r.network.Prepare(s.ID, s.NICs)
}

// createCgroup creates the container's cgroup with all limits except CPU time, which a later Update sets. Otherwise
// runc and CRIU would be throttled to the container's share, which may be a hundredth of a core.
func (r *resources) createCgroup(s runtime.Spec) error {
	limits := s.Limits
	limits.MilliCPU = 0
	limits.CPUCount = 0
	return r.cgroups.Create(s.ID, limits, s.UIDBase)
}

// release kills a container and frees its resources (idempotent). It closes the ports first, so that a dying copy sends
// nothing. Once the processes have exited, it attempts every step even if one fails.
func (r *resources) release(ctx context.Context, id int) error {
	r.sessions.Release(id)
	r.waits.Delete(id)
	if err := errors.Join(r.network.Close(id), r.cgroups.KillAll(ctx, id)); err != nil {
		return fmt.Errorf("failed to kill container %d: %w", id, err)
	}
	r.prover.wait(id)
	unplugged := wait.Async(func() error { return r.network.Unplug(id) }) // it mostly waits for the kernel
	err := errors.Join(r.oci.Forget(id), r.stats.reset(id, r.cgroups.Remove), unplugged(), r.roots.Unmount(id))
	if err != nil {
		return fmt.Errorf("failed to release the resources of container %d: %w", id, err)
	}
	return nil
}
