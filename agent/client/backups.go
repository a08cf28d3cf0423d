package client

import (
	"context"
	"encoding/json"
	"io"
	"net/url"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/cluster"
)

// Backups calls the routes of backups. A method that returns an operation does not wait for it; see Client.Watch. An
// empty target selects the only one, or for a given backup the one that has it.
type Backups struct{ c *Client }

// Backups returns the methods for backups.
func (c *Client) Backups() Backups { return Backups{c} }

// Targets lists the targets, sorted by name.
func (b Backups) Targets(ctx context.Context) ([]api.BackupTarget, error) {
	return call[[]api.BackupTarget](ctx, b.c, api.RouteBackupTargets, nil)
}

// AddTarget adds a target. The result holds a generated password, which cannot be read again.
func (b Backups) AddTarget(ctx context.Context, r api.BackupTargetRequest) (api.BackupTarget, error) {
	return call[api.BackupTarget](ctx, b.c, api.RouteBackupTargetAdd, r)
}

// DeleteTarget removes a target and leaves its repository unchanged.
func (b Backups) DeleteTarget(ctx context.Context, name string) error {
	return b.c.Call(ctx, api.RouteBackupTargetDelete.With(name), nil, nil)
}

// Schedules lists the schedules, sorted by name.
func (b Backups) Schedules(ctx context.Context) ([]api.BackupSchedule, error) {
	return call[[]api.BackupSchedule](ctx, b.c, api.RouteBackupSchedules, nil)
}

// AddSchedule creates a schedule.
func (b Backups) AddSchedule(ctx context.Context, r api.BackupScheduleRequest) (api.BackupSchedule, error) {
	return call[api.BackupSchedule](ctx, b.c, api.RouteBackupScheduleAdd, r)
}

// DeleteSchedule removes a schedule and keeps its backups.
func (b Backups) DeleteSchedule(ctx context.Context, name string) error {
	return b.c.Call(ctx, api.RouteBackupScheduleDelete.With(name), nil, nil)
}

// query returns the pairs of names and values whose value is not empty.
func query(pairs ...string) url.Values {
	q := url.Values{}
	for i := 0; i < len(pairs); i += 2 {
		if pairs[i+1] != "" {
			q.Set(pairs[i], pairs[i+1])
		}
	}
	return q
}

// List lists backups, oldest first. An empty target covers all targets. If ct is set, only the backups with that name
// or CTID are listed; the container need not exist.
func (b Backups) List(ctx context.Context, target, ct string) ([]api.Backup, error) {
	return call[[]api.Backup](ctx, b.c, api.RouteBackups.Query(query("target", target, "ct", ct)), nil)
}

// Get returns the backup with an ID or a unique prefix of one.
func (b Backups) Get(ctx context.Context, target, id string) (api.Backup, error) {
	return call[api.Backup](ctx, b.c, api.RouteBackup.With(id).Query(query("target", target)), nil)
}

// Create starts backups.
func (b Backups) Create(ctx context.Context, r api.BackupRequest) (api.Operation, error) {
	return call[api.Operation](ctx, b.c, api.RouteBackupCreate, r)
}

// Remove starts to delete backups.
func (b Backups) Remove(ctx context.Context, r api.BackupRemoveRequest) (api.Operation, error) {
	return call[api.Operation](ctx, b.c, api.RouteBackupRemove, r)
}

// Verify starts a check of a repository.
func (b Backups) Verify(ctx context.Context, r api.BackupVerifyRequest) (api.Operation, error) {
	return call[api.Operation](ctx, b.c, api.RouteBackupVerify, r)
}

// Restore starts to restore a container. When the operation is done, the container may still be starting.
func (b Backups) Restore(ctx context.Context, id string, r api.BackupRestoreRequest) (api.Operation, error) {
	return call[api.Operation](ctx, b.c, api.RouteBackupRestore.With(id), r)
}

// RestoreCluster starts to restore a whole cluster onto this one.
func (b Backups) RestoreCluster(ctx context.Context, r api.ClusterRestoreRequest) (api.Operation, error) {
	return call[api.Operation](ctx, b.c, api.RouteBackupRestoreCluster, r)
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
