package client

import (
	"context"
	"encoding/json"
	"io"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/cluster"
)

// Backups calls the routes of backups. A method that returns an operation does not wait for it; see Client.Watch. An
// empty target selects the only one, or for a given backup the one that has it.
type Backups struct{ c *Client }

// Backups returns the methods for backups.
func (c *Client) Backups() Backups { return Backups{c} }

// List lists backups, oldest first. An empty target covers all targets. If ct is set, only the backups with that name
// or CTID are listed; the container need not exist.
func (b Backups) List(ctx context.Context, target, ct string) ([]api.Backup, error) {
	return call[[]api.Backup](ctx, b.c, api.RouteBackups.Query(query("target", target, "ct", ct)), nil)
}

// Get returns the backup with an ID or a unique prefix of one.
func (b Backups) Get(ctx context.Context, target, id string) (api.Backup, error) {
	return call[api.Backup](ctx, b.c, api.RouteBackup.With(id).Query(query("target", target)), nil)
}

// Files is like Client.Files for a path in a backup's container.
func (b Backups) Files(ctx context.Context, target, id, path string, read func(archive io.Reader) error) error {
	return b.c.download(ctx, api.RouteBackupFiles.With(id).Query(query("target", target, "path", path)), "copy", read)
}

// Export writes a backup file of a container to w. After an error, what was written is incomplete.
func (b Backups) Export(ctx context.Context, ct string, w io.Writer) error {
	return b.c.download(ctx, api.RouteBackupExport.With(ct), "export", func(file io.Reader) error {
		_, err := io.Copy(w, file)
		return err
	})
}

// Import restores a container from a backup file. It returns when the file is sent; the operation may still be running.
func (b Backups) Import(ctx context.Context, file io.Reader, o cluster.RestoreOptions) (op api.Operation, err error) {
	options, _ := json.Marshal(o) // the options always marshal
	err = b.c.send(ctx, api.RouteBackupImport.Query(query("options", string(options))), api.MediaBinary, file, &op)
	return op, err
}
