package state

import (
	"cmp"
	"slices"

	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/cluster/operation"
)

// ChangeProject gives a stopped container, with its snapshots and the volumes that it mounts, to another project, and
// returns the *Container. It keeps all settings, or fails. The container must follow the rules and fit into the quotas
// of that project like a new one.
type ChangeProject struct {
	ID      int    `json:"id" since:"3"`
	Project string `json:"project" since:"3"`
	// Network connects eth0 to a network that the project may use, with new addresses. Empty keeps its network.
	Network string `json:"network,omitempty" since:"3"`
}

// Since implements cluster.Leveled.
func (ChangeProject) Since() cluster.Level { return 3 }

func (c ChangeProject) apply(s *State) (any, error) {
	old, err := s.mustContainer(c.ID)
	if err != nil {
		return nil, err
	}
	if err := s.checkFree(old, operation.Removal(old.ID), ""); err != nil {
		return nil, err
	}
	if c.Project == "" || s.Project(c.Project) == nil {
		return nil, cluster.ErrNoProject(c.Project)
	}
	ct := *old
	ct.Project = cluster.StoredProject(c.Project)
	if ct.Project == old.Project {
		return nil, cluster.Refuse(cluster.ErrConflict, "%s is already in project %s", old.Ref(), c.Project)
	}
	if err := s.checkMayLeaveProject(old); err != nil {
		return nil, err
	}
	if o := s.containers.named(ct.Project, ct.Name); o != nil {
		return nil, cluster.Refuse(cluster.ErrConflict,
			"project %s already has a container %s; rename one with 'vzcluster set --name'", c.Project, o.Ref())
	}
	if err := s.checkMayUseStorage(ct.Project, ct.Storage); err != nil {
		return nil, err
	}
	if err := c.connect(s, old, &ct); err != nil {
		return nil, err
	}
	if err := s.giveVolumes(old, ct.Project); err != nil {
		return nil, err
	}
	if err := s.checkSnapshotVolumes(old, ct.Project); err != nil {
		return nil, err
	}
	s.giveTemplates(old, &ct)
	ct.Held = ""                       // it must not start because the former project was suspended
	ct.Backup = cluster.BackupStatus{} // its backups stay with the former project
	s.putContainer(&ct)
	for _, digest := range ct.Digests() {
		s.dropUnused(digest)
	}
	return &ct, nil
}

// checkMayLeaveProject refuses a container on which the users of its project may still have sessions or operations.
func (s *State) checkMayLeaveProject(c *cluster.Container) error {
	switch {
	case c.InTrash():
		return errInTrash(c)
	case c.Desired == cluster.WantDestroyed:
		return cluster.Refuse(cluster.ErrConflict, "%s is being destroyed", c.Ref())
	case !isQuiescent(c):
		return cluster.Refuse(cluster.ErrConflict,
			"cannot move %s to another project while it is %s; stop it first with 'vzcluster stop %s'", c.Ref(),
			c.State, c.Key())
	}
	for _, op := range s.Backups().Active() {
		replacesIt := op.Backup.Restore != nil && op.Backup.Restore.Original == c.ID
		if op.Container == c.ID || replacesIt {
			return cluster.Refuse(cluster.ErrLocked,
				"a %s of %s is in progress (operation %s); try again when it has finished", op.Kind, c.Ref(), op.ID)
		}
	}
	return c.CheckImported("move")
}

// connect applies Network, and refuses an interface in a network of the former project.
func (c ChangeProject) connect(s *State, old, ct *cluster.Container) error {
	if c.Network != "" {
		n := s.NetworkFor(ct.Project, c.Network)
		if n == nil {
			return cluster.Refuse(cluster.ErrNotFound,
				"project %s has no network %q; see 'vzcluster network ls'", c.Project, c.Network)
		}
		if err := s.reconnect(old, ct, n); err != nil {
			return err
		}
	}
	for i, nic := range ct.AllNICs() {
		if owner, _ := cluster.SplitName(nic.Network, ""); owner == "" || owner == ct.Project {
			continue
		}
		remedy := "remove the interface first"
		if i == 0 {
			remedy = "choose another one with --network"
		}
		return cluster.Refuse(cluster.ErrConflict, "%s of %s is in network %s, which stays in its project; %s",
			nic.Name, old.Ref(), nic.Network, remedy)
	}
	return nil
}

// reconnect puts eth0 into a network, unless it is there already.
func (s *State) reconnect(old, ct *cluster.Container, n *cluster.Network) error {
	nic := ct.AllNICs()[0]
	if cmp.Or(nic.Network, cluster.DefaultNetwork) == n.Key() {
		return nil
	}
	nic.Network = n.Key()
	if nic.Network == cluster.DefaultNetwork {
		nic.Network = ""
	}
	nic.Addresses = nil
	nic, err := s.requestAddresses(ct, nic, "")
	if err != nil {
		return err
	}
	ct.PutNIC(nic)
	if len(ct.Ports) > 0 {
		if err := s.checkForwardable(ct); err != nil {
			return err
		}
	}
	return s.setExceptions(old, ct)
}

// giveVolumes moves the volumes that a container mounts to another project.
func (s *State) giveVolumes(c *cluster.Container, project string) error {
	for _, m := range c.Mounts {
		old := s.VolumeOf(c, m)
		if old == nil { // a directory of a host, or a further mount of a volume that has moved
			continue
		}
		for o := range s.With(HasMounts) {
			if o.ID != c.ID && o.MountsVolume(old, false) {
				return cluster.Refuse(cluster.ErrConflict, "volume %s cannot move with %s, because %s mounts it too; "+
					"unbind it from one of them, or empty the trash", old.Name, c.Ref(), o.Ref())
			}
		}
		v := *old
		v.Project = project
		if s.volumes[v.Key()] != nil {
			return cluster.Refuse(cluster.ErrConflict, "project %s already has a volume %s; delete it, or unbind %s",
				cluster.ProjectName(project), v.Name, m.Path)
		}
		if err := s.checkMayUseStorage(project, v.Storage); err != nil && v.Managed() {
			return err
		}
		drop(s, &s.volumes, old.Key())
		s.putVolume(&v)
	}
	return nil
}

// checkSnapshotVolumes refuses a snapshot that holds a volume which has not moved to a project, also a deleted one. A
// clone of the snapshot would give its files to that project.
func (s *State) checkSnapshotVolumes(c *cluster.Container, project string) error {
	for _, snap := range c.Snapshots {
		for _, m := range snap.Volumes {
			if v := s.VolumeBySource(m.Source); v != nil && v.Project == project {
				continue
			}
			return cluster.Refuse(cluster.ErrConflict,
				"snapshot %q of %s holds the files of volume %s, which does not move with it; "+
					"delete the snapshot, or mount the volume again if it still exists", snap.Name, c.Ref(), m.Volume)
		}
	}
	return nil
}

// giveTemplates lets ct use the templates of old and of its snapshots, which are not offered to other containers.
func (s *State) giveTemplates(old, ct *cluster.Container) {
	for _, digest := range old.Digests() {
		was := s.TemplateOf(old, digest)
		if was == nil || s.TemplateOf(ct, digest) != nil {
			continue
		}
		t := *was
		t.Project = ct.Project
		t.Hosts = slices.Clone(t.Hosts)
		t.Nameless = true
		put(s, &s.replaced, replacedKey(&t), &t)
	}
}
