package cluster

import (
	"slices"
	"strings"

	"github.com/vzcluster/vzcluster/runtime/sys/formatversion"
)

// MaxManifest limits the JSON of a container's manifest, in bytes. It does not apply to that of a cluster.
const MaxManifest = 1 << 20

// Manifest is stored with each backup. It holds all settings that are needed to restore the backup in any cluster.
// A manifest that was read from a repository or a file is untrusted.
type Manifest struct {
	Version int    `json:"version"` // of formatversion.Backup; it must stay the first key
	Backup  Backup `json:"backup"`

	Projects []Project `json:"projects,omitempty"` // of the container, or all
	Networks []Network `json:"networks,omitempty"` // of the container, or all; without the default network
	Volumes  []Volume  `json:"volumes,omitempty"`  // that the container mounts, or all

	Container *Container `json:"container,omitempty"`
	Template  *Template  `json:"template,omitempty"` // of the container
	Running   bool       `json:"running,omitempty"`  // the container was requested to run

	Cluster *ClusterManifest `json:"cluster,omitempty"`

	Level Level `json:"level,omitempty"` // the feature level that its settings need; 0: the first
}

// Since implements Leveled. An older agent drops the settings that it does not know when it reads a manifest, but it
// keeps Level. The restore is then refused.
func (m Manifest) Since() Level { return m.Level }

// ClusterManifest is what only a backup of the cluster holds. It has no keys of the cluster and no secrets of targets.
type ClusterManifest struct {
	Containers []Backup         `json:"containers,omitempty"` // outside the trash, described as in their backups
	Unattached []string         `json:"unattached,omitempty"` // qualified names of the volumes that none of them mounts
	Templates  []Template       `json:"templates,omitempty"`
	Users      []User           `json:"users,omitempty"`      // with password hashes and TOTP seeds
	OIDC       *OIDCProvider    `json:"oidc,omitempty"`       // with the client secret
	APITokens  []APIToken       `json:"api_tokens,omitempty"` // hashes; without login links and sessions
	Targets    []BackupTarget   `json:"targets,omitempty"`
	Schedules  []BackupSchedule `json:"schedules,omitempty"`
	Policy     Policy           `json:"policy,omitzero"`
	Automation Automation       `json:"automation,omitzero"`

	SnapshotSchedules []Schedule `json:"snapshot_schedules,omitempty"`

	NotificationTargets []string `json:"notification_targets,omitempty"` // only their names
}

// DataVolumes returns the volumes whose files a container's backup holds, under their names.
func (m *Manifest) DataVolumes() []Volume {
	return slices.DeleteFunc(slices.Clone(m.Volumes), func(v Volume) bool { return !v.Managed() })
}

// Omissions says which data of a cluster no backup holds, one sentence for each kind.
func (m *Manifest) Omissions() (notes []string) {
	var volumes, templates []string
	for _, v := range m.Volumes {
		if v.HasData && slices.Contains(m.Cluster.Unattached, v.Key()) {
			volumes = append(volumes, v.Key())
		}
	}
	for _, t := range m.Cluster.Templates {
		if !IsImported(t.Name) &&
			!slices.ContainsFunc(m.Cluster.Containers, func(c Backup) bool { return c.Digest == t.Digest }) {
			templates = append(templates, t.Key())
		}
	}
	if len(volumes) > 0 {
		notes = append(notes,
			"the files of volumes that no container mounts are not included: "+strings.Join(volumes, ", "))
	}
	if len(templates) > 0 {
		notes = append(notes, "templates that no container uses are not included: "+strings.Join(templates, ", "))
	}
	return notes
}

// Check returns ErrNewer for a manifest of a later version, and ErrInvalid unless it is a consistent one of this kind.
// The names of its volumes and the digest of its template are then safe to use in paths.
func (m *Manifest) Check(kind BackupKind) error {
	if err := formatversion.Backup.Check("the backup", m.Version); err != nil {
		return err
	}
	c := m.Container
	switch {
	case m.Version > 0 && m.Backup.Kind == BackupOfCluster && kind != BackupOfCluster:
		return Refuse(ErrInvalid,
			"this is a backup of the cluster's state, not of a container; 'vzcluster backup ls' shows both kinds")
	case m.Version > 0 && m.Backup.Kind == BackupOfContainer && kind != BackupOfContainer:
		return Refuse(ErrInvalid,
			"this is a backup of a container, not of the cluster's state; 'vzcluster backup ls' shows both kinds")
	case m.Version < 1 || m.Backup.Kind != kind,
		kind == BackupOfCluster && m.Cluster == nil,
		kind == BackupOfContainer && !m.describesContainer():
		return Refuse(ErrInvalid, "the manifest of the backup is damaged; use another backup")
	}
	for _, v := range m.Volumes {
		if err := CheckName("volume", v.Name); err != nil {
			return err
		}
	}
	if kind == BackupOfCluster {
		return nil
	}
	if err := CheckName("template", m.Template.Name); err != nil {
		return err
	}
	return CheckDigest(c.Digest)
}

// describesContainer reports whether the manifest has a container, and whether its other parts agree with that.
func (m *Manifest) describesContainer() bool {
	c := m.Container
	if c == nil || c.Project != m.Backup.Project {
		return false
	}
	if t := m.Template; t == nil || t.Digest != c.Digest || t.Size < 0 {
		return false
	}
	return len(m.Volumes) <= MaxMounts && len(m.Networks) <= MaxNICs
}
