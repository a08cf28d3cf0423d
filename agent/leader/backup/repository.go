// Package backup decides about backups on the leader. It starts backups and restores, runs schedules, and lists, prunes
// and verifies repositories. The container's host moves the data; see cluster.OpBackup and cluster.OpRestore. That host
// also serves api.RoutePeerBackupProgress (a cluster.Progress), api.RoutePeerBackupExport, api.RoutePeerBackupImport
// and api.RoutePeerBackupProbe (for a cluster.BackupTarget).
//
// The one rule for callers: a method only records an operation; wait for the operation to learn the outcome.
package backup

import (
	"context"
	"io"

	"github.com/vzcluster/vzcluster/cluster"
)

// Repositories works on the repositories of targets from this host. agent/worker/operations/backup implements it.
// Every method but Open fails if it finds another repository than BackupTarget.Repository. No error contains a secret.
type Repositories interface {
	// Open returns the ID of the target's repository. If there is none, it creates one.
	Open(ctx context.Context, t *cluster.BackupTarget) (id string, created bool, err error)
	// List returns the complete backups. It works during a prune.
	List(ctx context.Context, t *cluster.BackupTarget) ([]cluster.Backup, error)
	// Manifest reads the manifest of a backup.
	Manifest(ctx context.Context, t *cluster.BackupTarget, id string) (*cluster.Manifest, error)
	// SaveManifest stores a backup that consists of its manifest alone, and returns its ID.
	SaveManifest(ctx context.Context, t *cluster.BackupTarget, m *cluster.Manifest) (id string, err error)
	// Files writes a path of a backup's container to w, in the format of api.RouteFiles.
	Files(ctx context.Context, t *cluster.BackupTarget, id, path string, w io.Writer) error
	// Prune deletes those of the backups that exist, and then all data that no backup needs.
	Prune(ctx context.Context, t *cluster.BackupTarget, ids []string) error
	// Verify checks that the repository has all data of every backup. With readData it also reads that data.
	Verify(ctx context.Context, t *cluster.BackupTarget, readData bool) error
}

// ManifestReader reads the manifest at the start of a backup file. It may read beyond it; the caller keeps what was
// read.
type ManifestReader func(file io.Reader) (*cluster.Manifest, error)
