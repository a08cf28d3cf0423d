package engine

import (
	"context"
	"errors"
	"fmt"
	"sync"

	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/engine/session"
)

// resources creates and releases the kernel objects of a container, for both boots and restores.
type resources struct {
	oci      runtime.OCI
	cgroups  runtime.Cgroups
	network  runtime.Ports
	roots    runtime.Roots
	sessions *session.Manager
	waits    *sync.Map // CTID -> runtime.Waits, from Freeze to Thaw
}

func (r *resources) describe(s runtime.Spec, root string) runtime.Checkpoint {
	id := s.ID
	binds, masked := r.oci.Checkpoint(s, root, r.cgroups.Path(id))
	return runtime.Checkpoint{
		Root: root, Binds: binds, Masked: masked, Cgroup: r.cgroups.Path(id), Freezer: r.cgroups.Freezer(id), UID: s.UIDBase,
		PIDs: func() ([]int, error) { return r.cgroups.PIDs(id) },
		CPUs: func() ([]int, error) { return r.cgroups.CPUs(id) },
	}
}

// makeReady makes cgroup, record and the host's side of the network for a restore.
func (r *resources) makeReady(ctx context.Context, s runtime.Spec, root string) error {
	if err := r.makeCgroup(s); err != nil { // Resume sets the rest
		return err
	}
	if err := r.oci.Prepare(s, root, r.cgroups.Path(s.ID)); err != nil {
		return err
	}
	r.cgroups.Expect(s.ID)
	return r.network.Prepare(s.ID, s.NICs)
}

// makeCgroup makes the container's cgroup with all limits but that of CPU time. What runc and CRIU do in there before the container
// runs must not wait for time of its own, which may be a hundredth of a core; an Update sets it.
func (r *resources) makeCgroup(s runtime.Spec) error {
	limits := s.Limits
	limits.MilliCPU, limits.CPUCount = 0, 0
	return r.cgroups.Create(s.ID, limits, s.UIDBase)
}

// release takes down what a running container consists of: its port first, so that nothing of a dying copy gets out,
// then processes, records, cgroup and mounts. All of it is idempotent; every step is tried.
func (r *resources) release(ctx context.Context, id int) error {
	r.sessions.Release(id)
	r.waits.Delete(id)
	if err := errors.Join(r.network.Close(id), r.cgroups.KillAll(ctx, id)); err != nil {
		return fmt.Errorf("end container %d: %w", id, err)
	}
	unplugged := runtime.Beside(func() error { return r.network.Unplug(id) }) // it mostly waits for the kernel
	err := errors.Join(r.oci.Forget(id), r.cgroups.Remove(id), unplugged(), r.roots.Unmount(id))
	if err != nil {
		return fmt.Errorf("take down container %d: %w", id, err)
	}
	return nil
}
