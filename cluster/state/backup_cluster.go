package state

import (
	"slices"
	"strconv"

	"github.com/vzcluster/vzcluster/cluster"
)

// BeginClusterRestore adds the projects, networks, users, API tokens, schedules and settings of a manifest to the
// cluster, and returns the *Operation of kind OpRestoreCluster, whose items restore the containers. What exists already
// stays unchanged, so the command can be repeated. Nothing changes if something cannot be added.
type BeginClusterRestore struct {
	Operation cluster.Operation `json:"operation"`
	Manifest  cluster.Manifest  `json:"manifest"`
}

func (c BeginClusterRestore) apply(s *State) (any, error) {
	m := &c.Manifest
	if err := m.Check(cluster.BackupOfCluster); err != nil {
		return nil, err
	}
	op, err := s.Backups().prepare(&c.Operation, cluster.OpRestoreCluster)
	if err != nil {
		return nil, err
	}
	for _, o := range s.Backups().Active() {
		if o.Kind == cluster.OpRestoreCluster {
			return nil, cluster.Refuse(cluster.ErrLocked,
				"a restore of the cluster is in progress (operation %s); try again when it has finished", o.ID)
		}
	}
	r := restorer{s, op}
	op.Backup.Notes = append(op.Backup.Notes, m.Omissions()...)
	for _, add := range []func(*cluster.Manifest) error{
		r.addProjects, r.addNetworks, r.addVolumes, r.addOIDC, r.addUsers, r.addSettings, r.addSchedules,
	} {
		if err := add(m); err != nil {
			return nil, err
		}
	}
	for _, name := range m.Cluster.NotificationTargets {
		if s.notificationTargets[name] == nil {
			r.note("notification target %s is missing, because a backup holds no passwords; add it again", name)
		}
	}
	for _, ct := range m.Cluster.Containers { // a container that needs a new CTID must not take that of a later one
		s.nextID = max(s.nextID, min(ct.Container, cluster.MaxCTID)+1)
	}
	s.Backups().record(op)
	op = editOperation(op)
	s.Backups().settle(op, op.Started)
	return op, nil
}

func (r restorer) addProjects(m *cluster.Manifest) error {
	for _, p := range m.Projects {
		now := r.s.projects[p.Name]
		if now == nil {
			p = r.withoutMissingStorage(p)
		}
		switch {
		case now == nil && p.Name == cluster.DefaultProject:
			if err := p.Check(); err != nil {
				return err
			}
			put(r.s, &r.s.projects, p.Name, &p)
		case now == nil:
			if _, err := (AddProject{Project: p}).apply(r.s); err != nil {
				return err
			}
		case !now.Created.Equal(p.Created): // its users would get the containers of other people
			return cluster.Refuse(cluster.ErrConflict,
				"the cluster has another project named %s; remove it first, or restore single containers", p.Name)
		}
	}
	return nil
}

func (r restorer) addNetworks(m *cluster.Manifest) error {
	for _, n := range m.Networks {
		if now := r.s.networks[n.Key()]; now == nil {
			if err := r.addNetwork(n); err != nil {
				return cluster.Refuse(cluster.ErrConflict,
					"cannot restore network %s (%v); "+
						"create a network of that name that fits this cluster, and try again", n.Key(), err)
			}
		} else if !sameExceptVNI(now, &n) {
			r.note("network %s exists with other settings, and keeps them", n.Key())
		}
	}
	return nil
}

// addVolumes adds the volumes that come back with no container and have no files to restore.
func (r restorer) addVolumes(m *cluster.Manifest) error {
	for _, v := range m.Volumes {
		if v.HasData || !slices.Contains(m.Cluster.Unattached, v.Key()) || r.s.volumes[v.Key()] != nil {
			continue
		}
		if v.Managed() {
			v.Source = v.Name + "." + r.op.ID + strconv.Itoa(len(r.s.volumes))
			v.Host = ""
			v.Storage = r.s.storageOfCopy(v.Project, "", v.Storage)
		}
		if _, err := (AddVolume{Volume: v}).apply(r.s); err != nil {
			r.note("volume %s was not restored: %v", v.Key(), err)
		}
	}
	return nil
}

func (r restorer) addUsers(m *cluster.Manifest) error {
	for _, u := range m.Cluster.Users {
		if now := r.s.users[u.Name]; now != nil {
			if now.Role != u.Role || now.Project != u.Project || !now.Created.Equal(u.Created) {
				r.note("user %s exists, and keeps the current role and API tokens", u.Name)
			}
			continue
		}
		if u.OIDC != nil {
			if added, err := r.addOIDCUser(u); err != nil {
				return err
			} else if !added {
				continue
			}
		} else if _, err := (AddUser{User: u}).apply(r.s); err != nil {
			return err
		}
		for _, t := range m.Cluster.APITokens {
			valid := !t.IsLogin() && t.Expires.After(r.op.Started)
			if t.User == u.Name && valid && r.s.apiTokens[t.ID] == nil {
				put(r.s, &r.s.apiTokens, t.ID, &t)
			}
		}
	}
	return nil
}

// addSettings restores the settings that the cluster has not changed from their defaults.
func (r restorer) addSettings(m *cluster.Manifest) (err error) {
	if r.s.policy == (cluster.Policy{}) {
		_, err = SetPolicy{Policy: m.Cluster.Policy}.apply(r.s)
	}
	if err == nil && r.s.automation == nil {
		_, err = SetAutomation{Automation: m.Cluster.Automation}.apply(r.s)
	}
	return err
}

// addSchedules restores the schedules of snapshots, and those of backups whose repositories are targets of this
// cluster, under whatever name.
func (r restorer) addSchedules(m *cluster.Manifest) error {
	for _, p := range m.Cluster.SnapshotSchedules {
		p.Created = r.op.Started
		if r.s.snapshotSchedules[p.Name] == nil {
			if _, err := (AddSnapshotSchedule{Schedule: p}).apply(r.s); err != nil {
				return err
			}
		}
	}
	b := r.s.Backups()
	for _, old := range m.Cluster.Targets {
		i := slices.IndexFunc(b.Targets(), func(t *cluster.BackupTarget) bool { return t.Repository == old.Repository })
		if i < 0 {
			r.note("backup target %s (%s) and its schedules are missing, because a backup holds no passwords; "+
				"add the target and restore again", old.Name, old.URL)
			continue
		}
		for _, p := range m.Cluster.Schedules {
			if p.Target != old.Name || b.Schedule(p.Name) != nil {
				continue
			}
			p.Target = b.Targets()[i].Name
			p.Created = r.op.Started
			if _, err := (AddBackupSchedule{Schedule: p}).apply(r.s); err != nil {
				return err
			}
			// Nothing is new yet.
			b.changeSchedule(p.Name, func(st *cluster.ScheduleStatus) { st.Started = r.op.Started })
		}
	}
	return nil
}
