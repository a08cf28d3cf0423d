package cluster

import (
	"cmp"
	"net/url"
	"path"
	"strings"
	"time"
)

// BackupTarget is a restic repository that the hosts write backups to.
type BackupTarget struct {
	Name string `json:"name"`
	// URL is an absolute directory, sftp:USER@HOST:/DIR, sftp://USER@HOST:PORT//DIR, or s3:ENDPOINT/BUCKET[/DIR].
	URL string `json:"url"`
	// restic's ID of the repository; a host that finds another one must refuse it
	Repository string        `json:"repository"`
	Secrets    BackupSecrets `json:"secrets"`
	Created    time.Time     `json:"created"`
	// Damaged is when a verification found damage. It is zero again after one has read all data without an error.
	Damaged time.Time `json:"damaged,omitzero"`
}

// BackupSecrets holds what opens a target. No response, event or log may contain it.
type BackupSecrets struct {
	Password  string `json:"password,omitempty"`   // of the repository
	AccessKey string `json:"access_key,omitempty"` // S3
	SecretKey string `json:"secret_key,omitempty"` // S3
	Region    string `json:"region,omitempty"`     // S3
	CACert    string `json:"ca_cert,omitempty"`    // S3: PEM of a private CA
	// SFTP: private key without a passphrase; empty: root's keys on each host
	SSHKey string `json:"ssh_key,omitempty"`
	// SFTP: lines of a known_hosts file; empty: root's file on each host
	KnownHosts string `json:"known_hosts,omitempty"`
}

// IsDirectory reports whether the target is a directory that every host must have mounted.
func (t *BackupTarget) IsDirectory() bool { return path.IsAbs(t.URL) }

// Check returns ErrInvalid if the name, the URL or the credentials are invalid. Its errors do not repeat the URL,
// which may contain a password.
func (t *BackupTarget) Check() error {
	if err := CheckName("backup target", t.Name); err != nil {
		return err
	}
	scheme, rest, _ := strings.Cut(t.URL, ":")
	validDirectory := path.Clean(t.URL) == t.URL && t.URL != "/"
	s := t.Secrets
	switch {
	case t.URL != printable(t.URL, 1024):
		return Refuse(ErrInvalid, "the URL of a backup target must be one line of at most 1024 bytes")
	case t.IsDirectory() && !validDirectory:
		return Refuse(ErrInvalid, "the directory of a backup target must be a clean absolute path other than /")
	case !t.IsDirectory() && !isRemoteURL(scheme, rest):
		return Refuse(ErrInvalid,
			"invalid URL of a backup target; use an absolute directory, sftp:USER@HOST:/DIR or s3:https://HOST/BUCKET")
	case hasPassword(t.URL) || hasPassword(rest):
		return Refuse(ErrInvalid,
			"the URL of a backup target must not contain a password; give an SSH key or S3 keys separately")
	case scheme != "s3" && s.AccessKey+s.SecretKey+s.Region+s.CACert != "":
		return Refuse(ErrInvalid, "only an s3: target takes S3 keys, a region or a CA certificate")
	case scheme != "sftp" && s.SSHKey+s.KnownHosts != "":
		return Refuse(ErrInvalid, "only an sftp: target takes an SSH key or known hosts")
	case (s.AccessKey == "") != (s.SecretKey == ""):
		return Refuse(ErrInvalid, "an S3 target needs both the access key and the secret key")
	case s.Password == "" || strings.TrimSpace(s.Password) != s.Password || strings.ContainsAny(s.Password, "\r\n\x00"):
		return Refuse(ErrInvalid, "the password of a backup target must be one line without spaces at its ends")
	}
	return nil
}

// isRemoteURL reports whether scheme:rest names an S3 or SFTP location that cannot be mistaken for an option.
func isRemoteURL(scheme, rest string) bool {
	if scheme != "s3" && scheme != "sftp" {
		return false
	}
	location := strings.TrimLeft(rest, "/")
	return location != "" && !strings.HasPrefix(location, "-")
}

func hasPassword(address string) bool {
	u, err := url.Parse(address)
	if err != nil {
		return false
	}
	_, has := u.User.Password()
	return has
}

// BackupKind says what a backup holds.
type BackupKind string

// The kinds of backup.
const (
	BackupOfContainer BackupKind = "container" // its layer, managed volumes, settings and template
	BackupOfCluster   BackupKind = "cluster"   // projects, networks, users and settings; the manifest is all its data
)

// Backup describes a complete backup. A repository must be able to list these without reading the manifests.
type Backup struct {
	ID       string     `json:"id"` // chosen by the repository; empty in a manifest
	Kind     BackupKind `json:"kind"`
	Time     time.Time  `json:"time"`               // the instant that it shows
	Cluster  string     `json:"cluster"`            // Settings.ID of the cluster that made it
	Schedule string     `json:"schedule,omitempty"` // that made it; empty: a user did, and no retention applies
	Bytes    int64      `json:"bytes,omitempty"`    // of its files, without the template; 0 in a manifest

	// The remaining fields describe the container.
	Project        string    `json:"project,omitempty"`        // empty: the default project
	ProjectCreated time.Time `json:"project_created,omitzero"` // tells apart projects that had the same name
	Name           string    `json:"name,omitempty"`
	Container      int       `json:"container,omitempty"` // CTID
	Created        time.Time `json:"created,omitzero"`
	Host           string    `json:"host,omitempty"`
	Digest         string    `json:"digest,omitempty"`         // of the template
	TemplateBytes  int64     `json:"template_bytes,omitempty"` // of the template's archive
	Origin         Origin    `json:"origin,omitzero"`
	RestoredFrom   string    `json:"restored_from,omitempty"` // see Container
}

// Origin identifies a container across restores under its own name, each of which makes a new container. It can be
// compared with ==.
type Origin struct {
	Container int   `json:"container"` // the first CTID
	Created   int64 `json:"created"`   // Unix time in nanoseconds
}

func (c *Container) Lineage() Origin { return cmp.Or(c.Origin, Origin{c.ID, c.Created.UnixNano()}) }

// Lineage returns the origin of the backup's container, which is that container unless it was restored.
func (b *Backup) Lineage() Origin { return cmp.Or(b.Origin, Origin{b.Container, b.Created.UnixNano()}) }

// IsOf reports whether a container is the one of the backup, or has continued it through restores. A name or a CTID
// does not prove that. A backup file can claim any origin, so a restored container must be in the backup's project.
func (b *Backup) IsOf(c *Container) bool {
	isSame := c.ID == b.Container && c.Created.Equal(b.Created)
	continues := c.Project == b.Project && c.Lineage() == b.Lineage()
	return b.Kind == BackupOfContainer && (isSame || continues)
}

// Key returns the qualified name of the container; see Qualify. It is empty for a backup of the cluster.
func (b *Backup) Key() string { return Qualify(b.Project, b.Name) }

// BackupStatus holds the last results of a container's backups.
type BackupStatus struct {
	ID     string    `json:"id,omitempty"` // of the last successful backup
	Target string    `json:"target,omitempty"`
	Time   time.Time `json:"time,omitzero"`
	Failed time.Time `json:"failed,omitzero"` // when the last attempt failed; zero if it succeeded
	Error  string    `json:"error,omitempty"`
}
