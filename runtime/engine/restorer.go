package engine

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"golang.org/x/sync/errgroup"

	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/checkpoint/pages"
	"github.com/vzcluster/vzcluster/runtime/sys/kernel"
	"github.com/vzcluster/vzcluster/runtime/sys/stall"
)

// restorer recreates the processes of a container from a checkpoint.
type restorer struct {
	oci       runtime.OCI
	cgroups   runtime.Cgroups
	guests    stall.Guests // may be nil
	network   runtime.Network
	criu      runtime.Checkpointer
	rootFS    *RootFS
	resources *resources
	machine   machine
}

func (r *restorer) restore(
	ctx context.Context, s runtime.Spec, images string, opts restoreOptions,
) (_ []runtime.StepTime, err error) {
	if err := r.machine.checkRestore(images); err != nil { // callers check earlier, but every restore passes here
		return nil, err
	}
	if r.guests != nil { // the restored processes read their files within their own limits
		defer r.guests.LiftIO(s.ID)()
	}
	var plug errgroup.Group
	kills := r.oomKills(s.ID)
	defer func() {
		if r.oomKills(s.ID) > kills { // CRIU may not notice: it sets the limits of inner cgroups last
			err = errors.Join(errRestoreOOM, err)
		}
	}()
	if s.Identity, err = readIdentity(images); err != nil {
		return nil, err
	}
	if !opts.resumed {
		s.Identity = s.Identity.ForMigration(kernel.BootID())
	}
	root, err := r.rootFS.mount(ctx, s)
	if err != nil {
		return nil, err
	}
	ct := r.resources.describe(s, root)
	ct.Lazy = opts.lazy
	if s.IsClone {
		ct.Devices = ownNumbers{ct.Devices}
	}
	ct.CPUs = func() ([]int, error) {
		// Pinned threads need the final cpuset now: before Linux 6.2, a later change of the cpuset resets their
		// affinity.
		limits := s.Limits
		limits.MilliCPU = 0
		if err := r.cgroups.Update(s.ID, limits); err != nil {
			return nil, err
		}
		return r.cgroups.CPUs(s.ID)
	}
	pid, times, err := r.criu.Restore(ct, images, runtime.RestoreHooks{
		Namespaces: func(pid int) error {
			plug.Go(func() error { return r.restoreNetwork(s, pid, images, !opts.resumed) })
			return opts.unpacking.WaitForSystemV()
		},
		Connected: func() error { return errors.Join(plug.Wait(), opts.unpacking.Wait()) },
		Firewall:  func(pid int) error { return restoreFirewall(r.network, s.ID, pid, images, !opts.resumed) },
		Restored:  func(int) error { return r.cgroups.Hold(s.ID) },
	})
	if err := errors.Join(err, plug.Wait()); err != nil {
		return nil, err
	}
	return times, r.adopt(ctx, s, pid)
}

// adopt makes restored processes the container, or kills them if they are not frozen.
func (r *restorer) adopt(ctx context.Context, s runtime.Spec, pid int) error {
	frozen, err := r.cgroups.Frozen(s.ID)
	if err != nil {
		return err
	}
	if !frozen {
		return errors.Join(fmt.Errorf("the restored copy of container %d was not frozen: %w", s.ID, runtime.ErrCopyRan),
			r.cgroups.KillAll(ctx, s.ID))
	}
	if err := r.cgroups.Delegate(s.ID, s.UIDBase); err != nil {
		return err
	}
	return r.oci.Adopt(s.ID, pid)
}

// Resume opens the ports of a restored container and thaws it. It calls opened just before the thaw.
func (r *restorer) Resume(ctx context.Context, s runtime.Spec, opened func()) error {
	if err := r.network.Open(s.ID, s.NICs); err != nil {
		return err
	}
	announceOwn(r.oci, r.network, s)
	opened()
	if err := r.cgroups.Thaw(ctx, s.ID); err != nil {
		return err
	}
	return r.cgroups.Update(s.ID, s.Limits)
}

// announceOwn announces the addresses that a running container has given itself.
func announceOwn(oci runtime.OCI, network runtime.Ports, s runtime.Spec) {
	if !slices.ContainsFunc(s.NICs, runtime.NIC.HasOwnAddresses) {
		return
	}
	if st, err := oci.Status(s.ID); err == nil && st.Running {
		network.AnnounceOwn(s.ID, st.PID, s.NICs)
	}
}

// oomKills returns 0 for a container without a cgroup.
func (r *restorer) oomKills(id int) int64 {
	u, _ := r.cgroups.Usage(id)
	return u.OOMKills
}

// restoreOptions selects the kind of restore.
type restoreOptions struct {
	lazy    bool
	resumed bool // from disk: there is no frozen source to fall back on

	unpacking *pages.Unpacking // nil for a live migration
}

var errRestoreOOM = errors.New("the restore ran out of memory; raise the limit of the container or of its services")
