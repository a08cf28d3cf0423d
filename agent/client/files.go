package client

import (
	"context"
	"fmt"
	"io"
	"net/url"

	"github.com/vzcluster/vzcluster/agent/api"
)

// Files downloads a file or directory from a container and passes it to read as a tar archive. The names in the archive
// start with the last element of path.
func (c *Client) Files(ctx context.Context, ct, path string, read func(archive io.Reader) error) error {
	return c.download(ctx, api.RouteFiles.With(ct).Query(url.Values{"path": {path}}), "copy", read)
}

// download passes a response to read, and returns the late error in its trailer. what names the transfer in errors.
func (c *Client) download(ctx context.Context, route api.Route, what string, read func(io.Reader) error) error {
	resp, err := c.do(ctx, route, "", nil)
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	err = read(resp.Body)
	if _, rest := io.Copy(io.Discard, resp.Body); rest != nil && err == nil {
		err = c.transportError(ctx, fmt.Errorf("the %s was interrupted: %w", what, rest))
	}
	if message := resp.Trailer.Get(api.TrailerError); message != "" {
		return api.Errorf(api.CodeFailed, "", "the %s is incomplete: %s", what, message)
	}
	return err
}

// PutFiles unpacks a tar archive into a directory of a container. With rename, a path that is not a directory becomes
// the new name of the archive's top entry. With asRoot, the container's root user owns all files.
func (c *Client) PutFiles(
	ctx context.Context, ct, path string, archive io.Reader, rename, asRoot bool,
) (api.FilesReply, error) {
	q := url.Values{"path": {path}}
	if rename {
		q.Set("rename", "1")
	}
	if asRoot {
		q.Set("root", "1")
	}
	var out api.FilesReply
	err := c.send(ctx, api.RouteFilesPut.With(ct).Query(q), api.MediaTar, archive, &out)
	return out, err
}

// PutRoot gives a container from BeginImport its files, from a tar archive that may be compressed.
func (c *Client) PutRoot(ctx context.Context, ct string, archive io.Reader) (api.RootReply, error) {
	var out api.RootReply
	err := c.sendArchive(ctx, api.RouteRootPut.With(ct), archive, &out)
	return out, err
}
