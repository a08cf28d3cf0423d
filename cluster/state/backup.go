package state

import (
	"cmp"
	"maps"
	"slices"
	"time"

	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/runtime/sys/formatversion"
)

// Backups is the part of a State that concerns backups. The repositories alone know which backups exist.
type Backups struct{ s *State }

// Backups returns the backup targets, schedules and operations.
func (s *State) Backups() Backups { return Backups{s} }

// Target returns the named target, or nil.
func (b Backups) Target(name string) *cluster.BackupTarget { return b.s.backupTargets[name] }

// Targets returns all targets, sorted by name.
func (b Backups) Targets() []*cluster.BackupTarget {
	return slices.SortedFunc(maps.Values(b.s.backupTargets),
		func(a, b *cluster.BackupTarget) int { return cmp.Compare(a.Name, b.Name) })
}

// ChooseTarget returns the named target, or the only one if the name is empty.
func (b Backups) ChooseTarget(name string) (*cluster.BackupTarget, error) {
	switch all := b.Targets(); {
	case b.Target(name) != nil:
		return b.Target(name), nil
	case name != "":
		return nil, cluster.Refuse(cluster.ErrNotFound,
			"backup target %q not found; 'vzcluster backup target ls' shows the targets", name)
	case len(all) == 0:
		return nil, cluster.Refuse(cluster.ErrNotFound,
			"the cluster has no backup target; add one with 'vzcluster backup target add NAME URL'")
	case len(all) > 1:
		return nil, cluster.Refuse(cluster.ErrInvalid, "the cluster has %d backup targets; choose one with --target",
			len(all))
	default:
		return all[0], nil
	}
}

// AddBackupTarget registers a repository that exists, and returns the *BackupTarget. For a registered target with the
// same repository, it replaces the URL and the secrets.
type AddBackupTarget struct {
	Target cluster.BackupTarget `json:"target"`
}

func (c AddBackupTarget) apply(s *State) (any, error) {
	t := c.Target
	if err := t.Check(); err != nil {
		return nil, err
	}
	for _, o := range s.Backups().Targets() {
		switch {
		case o.Name == t.Name && o.Repository == t.Repository:
			t.Created = o.Created
			t.Damaged = o.Damaged
		case o.Name == t.Name:
			return nil, cluster.Refuse(cluster.ErrConflict,
				"backup target %q already exists; choose another name", t.Name)
		case o.Repository == t.Repository: // operations take turns by target
			return nil, cluster.Refuse(cluster.ErrConflict,
				"that repository is already backup target %s; use that target", o.Name)
		}
	}
	put(s, &s.backupTargets, t.Name, &t)
	return &t, nil
}

// DropBackupTarget removes a target and leaves its repository unchanged. It fails with ErrConflict while a schedule or
// an operation uses the target.
type DropBackupTarget struct {
	Name string `json:"name"`
}

func (c DropBackupTarget) apply(s *State) (any, error) {
	t, err := s.Backups().ChooseTarget(c.Name)
	if err != nil {
		return nil, err
	}
	for _, plan := range s.Backups().Schedules() {
		if plan.Target == t.Name {
			return nil, cluster.Refuse(cluster.ErrConflict,
				"schedule %s writes to backup target %s; remove it first with 'vzcluster backup schedule rm %[1]s'",
				plan.Name, t.Name)
		}
	}
	for _, op := range s.Backups().Active() {
		if op.Backup.Target == t.Name {
			return nil, cluster.Refuse(cluster.ErrConflict,
				"operation %s uses backup target %s; try again when it has finished", op.ID, t.Name)
		}
	}
	drop(s, &s.backupTargets, t.Name)
	return nil, nil
}

// describe returns the description of a container's backup.
func (b Backups) describe(c *cluster.Container) cluster.Backup {
	return cluster.Backup{
		Kind: cluster.BackupOfContainer, Cluster: b.s.settings.ID, Project: c.Project,
		ProjectCreated: b.s.Project(c.Project).Created,
		Name:           c.Name, Container: c.ID, Created: c.Created, Host: c.Host, Digest: c.Digest, Origin: c.Origin,
		RestoredFrom: c.RestoredFrom,
	}
}

// Manifest returns the manifest for an operation of kind OpBackup, which shows the instant at. Call it while the
// operation locks its container. It returns nil if the container no longer exists.
func (b Backups) Manifest(op *cluster.Operation, at time.Time) *cluster.Manifest {
	s := b.s
	m := &cluster.Manifest{Version: formatversion.First}
	if op.Container == 0 {
		b.addCluster(m)
	} else if c := s.Container(op.Container); c != nil {
		r := s.ContainerRecord(c)
		m.Backup = b.describe(c)
		m.Container = r.Settings
		m.Running = c.WantsToRun()
		m.Container.Snapshots = nil
		m.Container.Placement = ""
		m.Projects = []cluster.Project{*s.Project(c.Project)}
		if t := s.TemplateOf(c, c.Digest); t != nil {
			m.Template = new(*t)
			m.Template.Hosts = nil
			m.Template.Bundle = ""
		}
		for _, v := range r.Volumes {
			if !slices.Contains(m.Volumes, v) {
				m.Volumes = append(m.Volumes, v)
			}
		}
		for _, n := range s.Networks()[1:] {
			if slices.ContainsFunc(c.AllNICs(), func(nic cluster.NIC) bool { return nic.Network == n.Key() }) {
				m.Networks = append(m.Networks, *n)
			}
		}
	} else {
		return nil
	}
	m.Backup.Time = at.UTC()
	m.Backup.Schedule = op.Backup.Schedule
	if level := cluster.LevelOf(m); level > cluster.FirstLevel {
		m.Level = level
	}
	return m
}

func (b Backups) addCluster(m *cluster.Manifest) {
	s := b.s
	m.Backup = cluster.Backup{Kind: cluster.BackupOfCluster, Cluster: s.settings.ID}
	m.Projects = values(s.Projects())
	m.Networks = values(s.Networks()[1:])
	m.Volumes = values(s.Volumes())
	m.Cluster = &cluster.ClusterManifest{
		Templates: values(s.Templates()), Users: values(s.Users()), OIDC: s.oidc,
		APITokens: values(slices.DeleteFunc(s.APITokens(""), (*cluster.APIToken).IsLogin)),
		Targets:   values(b.Targets()), Schedules: values(b.Schedules()), Policy: s.policy, Automation: s.Automation(),
	}
	for _, p := range s.SnapshotSchedules() {
		m.Cluster.SnapshotSchedules = append(m.Cluster.SnapshotSchedules, p.Schedule)
	}
	for _, t := range s.NotificationTargets() {
		m.Cluster.NotificationTargets = append(m.Cluster.NotificationTargets, t.Name)
	}
	for i := range m.Cluster.Targets {
		m.Cluster.Targets[i].Secrets = cluster.BackupSecrets{}
	}
	// A shared volume comes back with the first container that mounts it, which should be its writer.
	reads := func(c *cluster.Container) int {
		return len(slices.DeleteFunc(slices.Clone(c.Mounts),
			func(m cluster.Mount) bool { return !m.Managed() || !m.ReadOnly }))
	}
	containers := s.Select(cluster.Selector{})
	slices.SortStableFunc(containers, func(a, b *cluster.Container) int { return reads(a) - reads(b) })
	for _, v := range s.Volumes() {
		if !slices.ContainsFunc(containers, func(c *cluster.Container) bool { return c.MountsVolume(v, false) }) {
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

// ContainerOf returns the container outside the trash for which Backup.IsOf holds, or nil. Of several, it prefers the
// one that has the name in the backup, and then the oldest.
func (b Backups) ContainerOf(backup cluster.Backup) (found *cluster.Container) {
	for _, c := range b.s.Containers() {
		switch {
		case !backup.IsOf(c) || c.InTrash() || c.Desired == cluster.WantDestroyed:
		case c.Key() == backup.Key():
			return c
		case found == nil || c.Created.Before(found.Created):
			found = c
		}
	}
	return found
}
