package local

import (
	"context"
	"errors"
	"io"
	"net/http"
	"time"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/agent/ownership"
	"github.com/vzcluster/vzcluster/agent/rpc"
	"github.com/vzcluster/vzcluster/agent/worker/lock"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/template"
)

// handleRootPut gives an imported container its files.
func (ca *ContainerAPI) handleRootPut(w http.ResponseWriter, r *http.Request) {
	reply, err := ca.putRoot(w, r)
	rpc.Respond(w, reply, rpc.FilterError(r.Context(), err))
}

func (ca *ContainerAPI) putRoot(w http.ResponseWriter, r *http.Request) (reply api.RootReply, err error) {
	id, err := rpc.CTID(r)
	if err != nil {
		return reply, err
	}
	c, err := ca.Store.Owned(r.Context(), id)
	if err != nil {
		return reply, err
	}
	unlock, alone := ca.Locks.Try(id, lock.Import, "an import")
	if !alone {
		return reply, api.Errorf(api.CodeConflict, "", "%s is already receiving its files", c.Ref())
	}
	defer unlock()
	ctx, done, err := ca.Locks.Share(r.Context(), c, lock.Root, "an import")
	if err != nil {
		return reply, err
	}
	defer done()
	if !cluster.IsImported(c.Template) || c.HasLayer || c.Desired != cluster.WantStopped {
		return reply, errHasFiles(c)
	}
	if err := ca.Guard.Prepare(ctx, c, ownership.Everything); err != nil {
		return reply, rpc.Explain(ca.Host, err)
	}
	control := rpc.Interruptible(w, r)
	defer context.AfterFunc(ctx, func() { _ = control.SetReadDeadline(time.Unix(1, 0)) })()
	reply.Prepared, err = ca.unpackLayer(ctx, c, r.Body)
	if err == nil {
		err = ca.Guard.Confirm(ctx, c)
	}
	wasInterrupted := err != nil && ctx.Err() != nil
	if wasInterrupted || errors.Is(err, cluster.ErrStale) {
		return reply, api.Errorf(api.CodeConflict, "import it again",
			"the import was interrupted because %s was destroyed or migrated, or its agent has stopped", c.Ref())
	}
	return reply, err
}

// checkImported is Container.CheckImported, and also right if the replica does not know yet that the import has ended.
func (ca *ContainerAPI) checkImported(ctx context.Context, c *cluster.Container, action string) error {
	if !c.AwaitsImport() {
		return nil
	}
	latest, err := ca.Store.Read(ctx, c.ID)
	if err != nil {
		return err
	}
	return latest.CheckImported(action)
}

func errHasFiles(c *cluster.Container) error {
	return api.Errorf(api.CodeConflict, "create a new one with 'vzcluster import'", "%s already has its files", c.Ref())
}

// unpackLayer builds the first layer of a container from an archive, and returns what was changed in the files. The
// container gets the layer only when it is complete.
func (ca *ContainerAPI) unpackLayer(
	ctx context.Context, c *cluster.Container, archive io.Reader,
) (prepared []string, err error) {
	if _, err := ca.DiskStats.DiskUsage(c.ID); err == nil { // the replica may not have HasLayer yet
		return nil, errHasFiles(c)
	}
	spec, err := ca.Spec(c)
	if err == nil {
		err = ca.Templates.Ensure(ctx, c.Digest)
	}
	if err != nil {
		return nil, err
	}
	upper, err := ca.Layers.NextLayer(ctx, spec, "")
	if err != nil {
		return nil, rpc.Explain(ca.Host, err)
	}
	info, err := template.UnpackRoot(ctx, archive, upper)
	switch {
	case runtime.IsDiskFull(err) && ca.DiskStats.DiskFull(c.ID) != nil:
		err = api.Errorf(api.CodeFailed, "import it with a larger --disk or --inodes",
			"the files of %s do not fit its disk limit", c.Ref())
	case runtime.IsDiskFull(err):
		err = rpc.Explain(ca.Host, err)
	case err != nil:
		err = api.Errorf(api.CodeUsage, "", "cannot import the files of %s: %v", c.Ref(), err)
	case info.Systemd != spec.Systemd:
		err = api.Errorf(api.CodeUsage, "", "the init in the files of %s does not match its template %s", c.Ref(),
			c.Template)
	default:
		err = rpc.Explain(ca.Host, ca.Layers.ExchangeLayer(spec))
	}
	if err != nil {
		return nil, errors.Join(err, ca.Layers.DropNextLayer(c.ID))
	}
	return info.Prepared, nil
}
