package api

import (
	"context"

	"github.com/vzcluster/vzcluster/cluster"
)

// Routes for orphans: data on a host that no container or volume of the cluster uses.
const (
	RouteOrphans      = "GET /v1/orphans"                    // -> OrphanList
	RouteOrphanAdopt  = "POST /v1/orphans/{host}/{id}/adopt" // cluster.AdoptOptions -> cluster.Adoption
	RouteOrphanRemove = "DELETE /v1/orphans/{host}/{id}"     // -> {}
)

// Orphan is an orphan with its place on the disk of its host.
type Orphan struct {
	cluster.Orphan
	Path  string `json:"path"`
	Bytes int64  `json:"bytes"` // of disk space
}

// OrphanList holds the orphans of all hosts that answered, sorted by host and ID.
type OrphanList struct {
	Orphans []Orphan      `json:"orphans"`
	Failed  []HostFailure `json:"failed,omitempty"` // hosts that did not answer
}

// Orphans lists the orphans of all hosts.
func (c *Client) Orphans(ctx context.Context) (OrphanList, error) {
	return get[OrphanList](ctx, c, RouteOrphans, nil)
}

// AdoptOrphan makes a container or volume from an orphan. A refusal changes nothing; see cluster.AdoptOrphan.
func (c *Client) AdoptOrphan(ctx context.Context, host, id string, o cluster.AdoptOptions) (cluster.Adoption, error) {
	return get[cluster.Adoption](ctx, c, RouteOrphanAdopt, o, host, id)
}

// RemoveOrphan deletes an orphan permanently.
func (c *Client) RemoveOrphan(ctx context.Context, host, id string) error {
	return c.Call(ctx, RouteOrphanRemove, nil, nil, host, id)
}
