package client

import (
	"context"
	"fmt"
	"io"
	"net/url"

	"github.com/vzcluster/vzcluster/agent/api"
)

// Files hands a file or folder of a container to read, as a tar archive whose names begin with the path's last part.
func (c *Client) Files(ctx context.Context, ct, path string, read func(archive io.Reader) error) error {
	resp, err := c.do(ctx, api.RouteFiles.With(ct).Query(url.Values{"path": {path}}), "", nil)
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	err = read(resp.Body)
	if _, rest := io.Copy(io.Discard, resp.Body); rest != nil && err == nil {
		err = c.failure(ctx, fmt.Errorf("the copy broke off: %w", rest))
	}
	if said := resp.Trailer.Get(api.TrailerError); said != "" {
		return api.Errorf(api.CodeFailed, "", "the copy is not complete: %s", said)
	}
	return err
}

// Inside changes files inside a container, running or not.
func (c *Client) Inside(ctx context.Context, ct string, r api.InsideRequest) error {
	return c.Call(ctx, api.RouteCustomize.With(ct), r, nil)
}

// PutFiles unpacks a tar archive below a folder of a container. Rename: a path that is no folder is the new name of what the
// archive begins with. AsRoot: all of it belongs to root inside.
func (c *Client) PutFiles(ctx context.Context, ct, path string, archive io.Reader, rename, asRoot bool) error {
	q := url.Values{"path": {path}}
	if rename {
		q.Set("rename", "1")
	}
	if asRoot {
		q.Set("root", "1")
	}
	return c.send(ctx, api.RouteFilesPut.With(ct).Query(q), api.MediaTar, archive, nil)
}
