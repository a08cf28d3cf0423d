package local

import (
	"errors"
	"net/http"
	"path/filepath"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/agent/ownership"
	"github.com/vzcluster/vzcluster/agent/rpc"
	"github.com/vzcluster/vzcluster/agent/worker"
	"github.com/vzcluster/vzcluster/agent/worker/lock"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/cluster/operation"
	"github.com/vzcluster/vzcluster/runtime/disk/entry"
)

// handleMount mounts the root of a stopped container, or a snapshot, on the host.
func (ca *ContainerAPI) handleMount(r *http.Request) (any, error) {
	c, req, err := ca.readMountRequest(r)
	if err != nil {
		return nil, err
	}
	if err := ca.checkImported(r.Context(), c, "mount"); err != nil {
		return nil, err
	}
	ctx, done, err := ca.Locks.Share(r.Context(), c, lock.Root, "a mount")
	if err != nil {
		return nil, err
	}
	defer done()
	if err := ca.Guard.Prepare(ctx, c, ownership.Layer); err != nil {
		return nil, err
	}
	digest := c.Digest
	saved := ""
	if req.Snapshot != "" {
		snap := c.Snapshot(req.Snapshot)
		if snap == nil {
			return nil, rpc.NotFound("snapshot", req.Snapshot, "vzcluster snapshot ls "+c.Name)
		}
		if ca.Store.State().Obstacle(operation.SnapshotChange(c.ID, snap.Name)) != nil {
			return nil, api.Errorf(api.CodeConflict, "try again afterwards", "snapshot %s is being cloned", snap.Name)
		}
		digest = snap.Digest
		saved = entry.Layer(worker.SnapshotDir(ca.Snapshots, c.ID, snap.Name))
	} else if err := ca.checkIdle(c); err != nil {
		return nil, err
	}
	if err := ca.Templates.Ensure(ctx, digest); err != nil {
		return nil, err
	}
	spec, err := ca.Spec(c)
	if err != nil {
		return nil, err
	}
	spec.Template = digest
	at, err := ca.RootFS.MountOnHost(spec, req.Snapshot, saved)
	if err == nil {
		if err = ca.Guard.Confirm(ctx, c); err != nil {
			err = errors.Join(err, ca.RootFS.UnmountOnHost(c.ID, req.Snapshot))
		}
	}
	return api.MountReply{Host: ca.Host, Path: at}, err
}

// checkIdle returns an error if c is running, about to start, or suspended.
func (ca *ContainerAPI) checkIdle(c *cluster.Container) error {
	st, err := ca.Inspector.Status(c.ID)
	if err != nil {
		return err
	}
	if st.Running || c.Desired == cluster.WantRunning {
		return api.Errorf(api.CodeConflict, "stop it first, copy files with 'vzcluster cp', or mount a snapshot",
			"cannot mount the root of %s while it is running", c.Ref())
	}
	if suspension, err := ca.Suspender.Suspension(c.ID); err != nil || suspension != "" {
		if err == nil {
			err = api.Errorf(api.CodeConflict, "", "cannot mount the root of %s while it is suspended", c.Ref())
		}
		return err
	}
	return nil
}

func (ca *ContainerAPI) handleUnmount(r *http.Request) (any, error) {
	c, req, err := ca.readMountRequest(r)
	if err != nil {
		return nil, err
	}
	_, done, err := ca.Locks.Share(r.Context(), c, lock.Root, "an unmount")
	if err != nil {
		return nil, err
	}
	defer done()
	return nil, ca.RootFS.UnmountOnHost(c.ID, req.Snapshot)
}

// readMountRequest validates a mount request and returns it with its container.
func (ca *ContainerAPI) readMountRequest(r *http.Request) (*cluster.Container, api.MountRequest, error) {
	var req api.MountRequest
	if err := rpc.ReadJSON(r, &req); err != nil {
		return nil, req, err
	}
	id, err := rpc.CTID(r)
	if err != nil {
		return nil, req, err
	}
	if req.Snapshot != "" && filepath.Base(req.Snapshot) != req.Snapshot {
		return nil, req, api.Errorf(api.CodeUsage, "", "invalid snapshot name %q", req.Snapshot)
	}
	c, err := ca.Store.Owned(r.Context(), id)
	return c, req, err
}
