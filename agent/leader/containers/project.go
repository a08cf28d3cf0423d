package containers

import (
	"context"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/agent/store"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/cluster/state"
)

// ChangeProject moves a stopped container to another project; see state.ChangeProject.
func (cc *Controller) ChangeProject(
	ctx context.Context, ct string, req api.ChangeProjectRequest,
) (*cluster.Container, error) {
	c, err := cc.Store.Find(ctx, ct)
	if err != nil {
		return nil, err
	}
	return store.CommitAs[*cluster.Container](ctx, cc.Store,
		state.ChangeProject{ID: c.ID, Project: req.Project, Network: req.Network})
}
