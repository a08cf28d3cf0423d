package cluster

import (
	"slices"
	"strings"
	"time"
)

// ManifestVersion must be incremented when an older version could no longer restore a backup correctly.
const ManifestVersion = 1

// MaxManifest limits the JSON of a container's manifest, in bytes. It does not apply to that of a cluster.
const MaxManifest = 1 << 20

// Manifest is stored with each backup. It holds all settings that are needed to restore the backup in any cluster.
// A manifest that was read from a repository or a file is untrusted.
type Manifest struct {
	Version int    `json:"version"`
	Backup  Backup `json:"backup"`

	Projects []Project `json:"projects,omitempty"` // of the container, or all
	Networks []Network `json:"networks,omitempty"` // of the container, or all; without the default network
	Volumes  []Volume  `json:"volumes,omitempty"`  // that the container mounts, or all

	Container *Container `json:"container,omitempty"`
	Template  *Template  `json:"template,omitempty"` // of the container
	Running   bool       `json:"running,omitempty"`  // the container was requested to run

	Cluster *ClusterManifest `json:"cluster,omitempty"`
}

// ClusterManifest is what only a backup of the cluster holds. It has no keys of the cluster and no secrets of targets.
type ClusterManifest struct {
	Containers []Backup         `json:"containers,omitempty"` // outside the trash, described as in their backups
	Unattached []string         `json:"unattached,omitempty"` // qualified names of the volumes that none of them mounts
	Templates  []Template       `json:"templates,omitempty"`
	Users      []User           `json:"users,omitempty"`
	APITokens  []APIToken       `json:"api_tokens,omitempty"` // hashes; without login links and sessions
	Targets    []BackupTarget   `json:"targets,omitempty"`
	Schedules  []BackupSchedule `json:"schedules,omitempty"`
	Policy     Policy           `json:"policy,omitzero"`
	Automation Automation       `json:"automation,omitzero"`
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
		if !IsImported(t.Name) && !slices.ContainsFunc(m.Cluster.Containers, func(c Backup) bool { return c.Digest == t.Digest }) {
			templates = append(templates, t.Key())
		}
	}
	if len(volumes) > 0 {
		notes = append(notes, "the files of volumes that no container mounts are not included: "+strings.Join(volumes, ", "))
	}
	if len(templates) > 0 {
		notes = append(notes, "templates that no container uses are not included: "+strings.Join(templates, ", "))
	}
	return notes
}

// Check returns ErrNewer for a manifest of a later version, and ErrInvalid unless it is a consistent one of this kind.
// The names of its volumes and the digest of its template are then safe to use in paths.
func (m *Manifest) Check(kind BackupKind) error {
	c := m.Container
	switch {
	case m.Version > ManifestVersion:
		return Refuse(ErrNewer, "the backup has version %d, and this agent reads up to %d; upgrade the agents", m.Version, ManifestVersion)
	case m.Version > 0 && m.Backup.Kind == BackupOfCluster && kind != BackupOfCluster:
		return Refuse(ErrInvalid, "this is a backup of the cluster's state, not of a container; 'vzcluster backup ls' shows both kinds")
	case m.Version > 0 && m.Backup.Kind == BackupOfContainer && kind != BackupOfContainer:
		return Refuse(ErrInvalid, "this is a backup of a container, not of the cluster's state; 'vzcluster backup ls' shows both kinds")
	case m.Version < 1 || m.Backup.Kind != kind || kind == BackupOfCluster && m.Cluster == nil,
		kind == BackupOfContainer && (c == nil || m.Template == nil || m.Template.Digest != c.Digest || m.Template.Size < 0 ||
			c.Project != m.Backup.Project || len(m.Volumes) > MaxMounts || len(m.Networks) > maxNICs):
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
	return checkDigest(c.Digest)
}

// describe returns the description of a container's backup.
func (b Backups) describe(c *Container) Backup {
	return Backup{
		Kind: BackupOfContainer, Cluster: b.s.settings.ID, Project: c.Project, ProjectCreated: b.s.Project(c.Project).Created,
		Name: c.Name, Container: c.ID, Created: c.Created, Host: c.Host, Digest: c.Digest, Origin: c.Origin,
		RestoredFrom: c.RestoredFrom,
	}
}

// Manifest returns the manifest for an operation of kind OpBackup, which shows the instant at. Call it while the
// operation locks its container. It returns nil if the container no longer exists.
func (b Backups) Manifest(op *Operation, at time.Time) *Manifest {
	s, m := b.s, &Manifest{Version: ManifestVersion}
	if op.Container == 0 {
		b.addCluster(m)
	} else if c := s.Container(op.Container); c != nil {
		r := s.ContainerRecord(c)
		m.Backup, m.Container, m.Running = b.describe(c), r.Settings, c.Desired == WantRunning
		m.Container.Snapshots, m.Container.Placement = nil, ""
		m.Projects = []Project{*s.Project(c.Project)}
		if t := s.TemplateOf(c, c.Digest); t != nil {
			m.Template = new(*t)
			m.Template.Hosts = nil
		}
		for _, v := range r.Volumes {
			if !slices.Contains(m.Volumes, v) {
				m.Volumes = append(m.Volumes, v)
			}
		}
		for _, n := range s.Networks()[1:] {
			if slices.ContainsFunc(c.AllNICs(), func(nic NIC) bool { return nic.Network == n.Key() }) {
				m.Networks = append(m.Networks, *n)
			}
		}
	} else {
		return nil
	}
	m.Backup.Time, m.Backup.Schedule = at.UTC(), op.Backup.Schedule
	return m
}

func (b Backups) addCluster(m *Manifest) {
	s := b.s
	m.Backup = Backup{Kind: BackupOfCluster, Cluster: s.settings.ID}
	m.Projects, m.Networks, m.Volumes = values(s.Projects()), values(s.Networks()[1:]), values(s.Volumes())
	m.Cluster = &ClusterManifest{
		Templates: values(s.Templates()), Users: values(s.Users()), APITokens: values(slices.DeleteFunc(s.APITokens(""), (*APIToken).IsLogin)),
		Targets: values(b.Targets()), Schedules: values(b.Schedules()), Policy: s.policy, Automation: s.Automation(),
	}
	for i := range m.Cluster.Targets {
		m.Cluster.Targets[i].Secrets = BackupSecrets{}
	}
	// A shared volume comes back with the first container that mounts it, which should be its writer.
	reads := func(c *Container) int {
		return len(slices.DeleteFunc(slices.Clone(c.Mounts), func(m Mount) bool { return !m.managed() || !m.ReadOnly }))
	}
	containers := b.Select(BackupSelector{})
	slices.SortStableFunc(containers, func(a, b *Container) int { return reads(a) - reads(b) })
	for _, v := range s.Volumes() {
		if !slices.ContainsFunc(containers, func(c *Container) bool { return c.mounts(v, false) }) {
			m.Cluster.Unattached = append(m.Cluster.Unattached, v.Key())
		}
	}
	for _, c := range containers {
		m.Cluster.Containers = append(m.Cluster.Containers, b.describe(c))
	}
}

func values[T any](list []*T) (out []T) {
	for _, p := range list {
		out = append(out, *p)
	}
	return out
}

// BackupSelector selects containers. The zero value selects all.
type BackupSelector struct {
	Project string   `json:"project,omitempty"` // spelled out, also for the default project; empty: all projects
	Labels  []string `json:"labels,omitempty"`  // KEY or KEY=VALUE; all must match
}

// Matches reports whether the selector covers a container.
func (sel BackupSelector) Matches(c *Container) bool {
	for _, label := range sel.Labels {
		key, want, valued := strings.Cut(label, "=")
		if got, ok := c.Labels[key]; !ok || valued && got != want {
			return false
		}
	}
	return sel.Project == "" || sel.Project == ProjectName(c.Project)
}

// Select returns the matching containers, sorted by CTID. It omits those that are in the trash, are being destroyed,
// restored or imported, or have no host yet.
func (b Backups) Select(sel BackupSelector) []*Container {
	return slices.DeleteFunc(b.s.Containers(), func(c *Container) bool {
		op := b.s.operations[c.Operation]
		return !sel.Matches(c) || c.InTrash() || c.Desired == WantDestroyed || c.Waiting() || c.AwaitsImport() || op != nil && op.Kind == OpRestore
	})
}
