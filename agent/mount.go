package agent

import (
	"errors"
	"net/http"
	"path/filepath"
	"strconv"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/agent/ownership"
	"github.com/vzcluster/vzcluster/cluster"
)

// handleMount and handleUmount pass on to the container's owner.
func (m *member) handleMount(w http.ResponseWriter, r *http.Request) {
	m.toOwner(w, r, api.RoutePeerMount, jsonHandler(m, (*member).handleOwnerMount))
}

func (m *member) handleUmount(w http.ResponseWriter, r *http.Request) {
	m.toOwner(w, r, api.RoutePeerUnmount, jsonHandler(m, (*member).handleOwnerUmount))
}

// handleOwnerMount mounts the root of a stopped container of this host, or a snapshot, for people.
func (m *member) handleOwnerMount(_ http.ResponseWriter, r *http.Request) (any, error) {
	c, req, err := m.mounting(r)
	if err != nil {
		return nil, err
	}
	ctx, done, err := m.rec.borrow(r.Context(), c)
	if err != nil {
		return nil, err
	}
	defer done()
	if err := m.data.Prepare(ctx, c, ownership.Layer); err != nil {
		return nil, err
	}
	digest, saved := c.Digest, ""
	if req.Snapshot != "" {
		snap := c.Snapshot(req.Snapshot)
		if snap == nil {
			return nil, notFound("snapshot", req.Snapshot, "vzcluster snapshot ls "+c.Name)
		}
		digest, saved = snap.Digest, filepath.Join(m.deps.Engine.Saved(c.ID), snapshotsDir, snap.Name, layerPart)
	} else if err := m.idle(c); err != nil {
		return nil, err
	}
	if err := m.ensureTemplate(ctx, digest); err != nil {
		return nil, err
	}
	spec, err := m.spec(c)
	if err != nil {
		return nil, err
	}
	spec.Template = digest
	at, err := m.deps.Engine.Show(spec, req.Snapshot, saved)
	if err == nil {
		if err = m.data.Confirm(ctx, c); err != nil {
			err = errors.Join(err, m.deps.Engine.Hide(c.ID, req.Snapshot))
		}
	}
	return api.MountReply{Host: m.name, Path: at}, err
}

// idle refuses a container whose files something else works with.
func (m *member) idle(c *cluster.Container) error {
	st, err := m.deps.Engine.Status(c.ID)
	if err != nil {
		return err
	}
	if st.Running || c.Desired == cluster.WantRunning {
		return api.Errorf(api.CodeConflict, "stop it first, or copy files with 'vzcluster cp', or mount a snapshot of it", "%s runs, so its root cannot be mounted", c.Ref())
	}
	if kept, err := m.deps.Engine.Suspension(c.ID); err != nil || kept != "" {
		if err == nil {
			err = api.Errorf(api.CodeConflict, "", "%s is suspended: files must be as its memory knows them", c.Ref())
		}
		return err
	}
	return nil
}

// handleOwnerUmount takes it away again.
func (m *member) handleOwnerUmount(_ http.ResponseWriter, r *http.Request) (any, error) {
	c, req, err := m.mounting(r)
	if err != nil {
		return nil, err
	}
	_, done, err := m.rec.borrow(r.Context(), c)
	if err != nil {
		return nil, err
	}
	defer done()
	return nil, m.deps.Engine.Hide(c.ID, req.Snapshot)
}

// mounting reads which container of this host a request is about.
func (m *member) mounting(r *http.Request) (*cluster.Container, api.MountRequest, error) {
	var req api.MountRequest
	if err := readJSON(r, &req); err != nil {
		return nil, req, err
	}
	id, err := strconv.Atoi(r.PathValue("id"))
	if err != nil {
		return nil, req, api.Errorf(api.CodeUsage, "", "%q is not a CTID", r.PathValue("id"))
	}
	if req.Snapshot != "" && filepath.Base(req.Snapshot) != req.Snapshot {
		return nil, req, api.Errorf(api.CodeUsage, "", "%q is no name of a snapshot", req.Snapshot)
	}
	c, err := m.own(r.Context(), id)
	return c, req, err
}
