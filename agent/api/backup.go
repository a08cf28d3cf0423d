package api

import (
	"time"

	"github.com/vzcluster/vzcluster/cluster"
)

// BackupTarget describes a restic repository that the hosts write backups to.
type BackupTarget struct {
	Name       string    `json:"name"`
	URL        string    `json:"url,omitempty"`        // hidden from the users of a project
	Repository string    `json:"repository,omitempty"` // restic's ID of the repository
	Created    time.Time `json:"created"`
	// when a verification found damage; the target then refuses new backups
	Damaged time.Time `json:"damaged,omitzero"`

	// The remaining fields are set only in the response that adds the target.
	Password string   `json:"password,omitempty"` // if it was generated; it is never shown again
	New      bool     `json:"new,omitempty"`      // the repository was created
	Notes    []string `json:"notes,omitempty"`    // warnings, such as hosts that cannot reach the repository
}

// NewBackupTarget converts a stored target, without its secrets.
func NewBackupTarget(t *cluster.BackupTarget) BackupTarget {
	return BackupTarget{Name: t.Name, URL: t.URL, Repository: t.Repository, Created: t.Created, Damaged: t.Damaged}
}

// BackupTargetRequest adds a target, and creates its repository if there is none. For an existing target with the same
// repository, it replaces the URL and the credentials.
type BackupTargetRequest struct {
	Name string `json:"name"`
	// an absolute directory, sftp:USER@HOST:/DIR or s3:https://HOST/BUCKET
	URL       string `json:"url"`
	Password  string `json:"password,omitempty"`   // of the repository; empty: generate one for a new repository
	AccessKey string `json:"access_key,omitempty"` // S3
	SecretKey string `json:"secret_key,omitempty"` // S3
	Region    string `json:"region,omitempty"`     // S3
	CACert    string `json:"ca_cert,omitempty"`    // S3: PEM of a private CA
	// SFTP: private key without a passphrase; empty: root's keys on each host
	SSHKey string `json:"ssh_key,omitempty"`
	// SFTP: lines of a known_hosts file; empty: root's file on each host
	KnownHosts string `json:"known_hosts,omitempty"`
}

// Backup describes a complete backup in a repository.
type Backup struct {
	ID        string             `json:"id"`
	Target    string             `json:"target"`
	Kind      cluster.BackupKind `json:"kind"`
	Time      time.Time          `json:"time"`
	Bytes     int64              `json:"bytes"`              // of its files, without the template
	Schedule  string             `json:"schedule,omitempty"` // that made it
	Cluster   string             `json:"cluster,omitempty"`  // ID of the cluster that made it
	Project   string             `json:"project,omitempty"`  // this and the following are empty for the cluster's state
	Name      string             `json:"name,omitempty"`
	Container int                `json:"container,omitempty"` // CTID at the time
	Host      string             `json:"host,omitempty"`
	// Current is the CTID that its container has now, also after a rename or a restore in place; omitted: the
	// container is gone or in the trash. Only the description of a single backup has it.
	Current int `json:"current,omitempty"`
}

// NewBackup converts a backup of a target.
func NewBackup(target string, b cluster.Backup) Backup {
	out := Backup{
		ID: b.ID, Target: target, Kind: b.Kind, Time: b.Time, Bytes: b.Bytes, Schedule: b.Schedule, Cluster: b.Cluster,
		Name: b.Name, Container: b.Container, Host: b.Host,
	}
	if b.Kind == cluster.BackupOfContainer {
		out.Project = cluster.ProjectName(b.Project)
	}
	return out
}

// BackupRequest starts backups. It needs containers, labels, all or cluster. For one named container the operation is
// of kind backup; otherwise it is of kind backup-many and has an item for each backup.
type BackupRequest struct {
	Target     string   `json:"target,omitempty"`     // empty: the only target
	Containers []string `json:"containers,omitempty"` // names or CTIDs
	Labels     []string `json:"labels,omitempty"`     // KEY or KEY=VALUE; all must match
	// all containers; unless a project is selected, also the cluster's state
	All     bool `json:"all,omitempty"`
	Cluster bool `json:"cluster,omitempty"` // the cluster's state
}

// BackupRemoveRequest deletes backups of one target. Nothing is deleted if one of them does not exist.
type BackupRemoveRequest struct {
	Target string   `json:"target,omitempty"` // empty: the target that has them
	IDs    []string `json:"ids"`
}

// BackupVerifyRequest checks a repository.
type BackupVerifyRequest struct {
	Target   string `json:"target,omitempty"`    // empty: the only target
	ReadData bool   `json:"read_data,omitempty"` // read all data, not only the structure
}

// BackupRestoreRequest restores a container. The operation's container is the new one, and its notes say what changed.
type BackupRestoreRequest struct {
	Target string `json:"target,omitempty"` // empty: the target that has the backup
	cluster.RestoreOptions
}

// ClusterRestoreRequest restores a cluster's state, and the newest backup of each of its containers that was made
// before the next backup of that state. What exists already stays unchanged, so the request can be repeated.
type ClusterRestoreRequest struct {
	Target string `json:"target,omitempty"` // empty: the only target
	ID     string `json:"id,omitempty"`     // of a backup of kind cluster; empty: the newest
}

// BackupSchedule describes a schedule of backups and its last results.
type BackupSchedule struct {
	Schedule
	Target    string `json:"target"`
	Operation string `json:"operation,omitempty"` // the last run
}

// NewBackupSchedule converts a stored schedule.
func NewBackupSchedule(p *cluster.BackupSchedule) BackupSchedule {
	return BackupSchedule{newSchedule(&p.Schedule), p.Target, p.Status.Operation}
}

// BackupScheduleRequest creates a schedule. Each run backs up the cluster's state and the containers that match then.
type BackupScheduleRequest struct {
	ScheduleRequest
	Target string `json:"target,omitempty"` // empty: the only target
}
