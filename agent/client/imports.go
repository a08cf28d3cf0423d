package client

import (
	"context"
	"io"

	"github.com/vzcluster/vzcluster/agent/api"
)

// BeginImport creates a stopped container without files. The template must be one for which cluster.IsImported is true.
func (c *Client) BeginImport(ctx context.Context, r api.CreateRequest) (api.Container, error) {
	return call[api.Container](ctx, c, api.RouteImport, r)
}

// PutRoot gives a container from BeginImport its files, from a tar archive that may be compressed.
func (c *Client) PutRoot(ctx context.Context, ct string, archive io.Reader) (api.RootReply, error) {
	var out api.RootReply
	err := c.sendArchive(ctx, api.RouteRootPut.With(ct), archive, &out)
	return out, err
}
