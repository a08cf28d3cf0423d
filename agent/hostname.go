package agent

import (
	"context"
	"fmt"
	"net/http"
	"slices"
	"strconv"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/cluster"
)

// hostnameRequest asks an owner to have a running container call itself by another name.
type hostnameRequest struct {
	Hostname string `json:"hostname"`
}

// handleHostname does so. The record may not have come here yet, so the name comes with the request.
func (m *member) handleHostname(_ http.ResponseWriter, r *http.Request) (any, error) {
	var req hostnameRequest
	if err := readJSON(r, &req); err != nil {
		return nil, err
	}
	id, err := strconv.Atoi(r.PathValue("id"))
	if err != nil {
		return nil, api.Errorf(api.CodeUsage, "", "%q is not a CTID", r.PathValue("id"))
	}
	c, err := m.own(r.Context(), id)
	if err != nil {
		return nil, err
	}
	ctx, done, err := m.rec.borrow(r.Context(), c)
	if err != nil {
		return nil, err
	}
	defer done()
	spec, err := m.spec(c)
	if err != nil {
		return nil, err
	}
	spec.Hostname = req.Hostname
	return nil, m.deps.Engine.SetHostname(ctx, spec)
}

// later changes what a running container can have now, and says what comes with its next start.
func (m *member) later(ctx context.Context, old, now *cluster.Container) (notes []string) {
	local := func(m cluster.Mount) bool { return !m.Shared }
	if now.Rules.Pinned != "" && slices.ContainsFunc(old.Mounts, local) && !slices.ContainsFunc(now.Mounts, local) {
		notes = append(notes, fmt.Sprintf("it has no folder of %s any more, but stays pinned there; 'vzcluster set %s --pin none' lets it move", now.Rules.Pinned, now.Name))
	}
	if now.State != cluster.Running {
		return notes
	}
	if now.Hostname != old.Hostname {
		wait, cancel := context.WithTimeout(ctx, defaultWait)
		defer cancel()
		if err := m.callOwner(wait, now, api.RoutePeerHostname, hostnameRequest{now.Hostname}); err != nil {
			m.log.Warn("a host name could not be changed at once", "container", now.ID, "error", err)
			notes = append(notes, fmt.Sprintf("the host name %s needs a restart: %v", now.Hostname, err))
		}
	}
	if !slices.Equal(now.Features, old.Features) {
		notes = append(notes, "the change of features needs a restart")
	}
	if !slices.Equal(now.Mounts, old.Mounts) {
		notes = append(notes, "the change of mounts needs a restart")
	}
	return notes
}
