package state

import (
	"slices"

	"github.com/vzcluster/vzcluster/cluster"
)

// countUsage adds a container to the usage of its project, or subtracts it if sign is -1.
func (t *table) countUsage(c *cluster.Container, sign int64) {
	for _, nic := range c.AllNICs() {
		t.count(&t.taken, takenKey(c.Project, nic.Network), int(sign)*len(nic.AddressRequest()))
	}
	key := []byte(c.Project)
	was, _ := t.projects.get(key)
	if now := was.Plus(c.Usage(), sign); now != (cluster.Usage{}) {
		t.projects.put(key, now)
		return
	}
	t.projects.drop(key)
}

// Usage returns what counts against the quotas of a project. Its cost does not grow with the number of containers.
func (s *State) Usage(project string) cluster.Usage {
	project = cluster.StoredProject(project)
	u, _ := s.containers.projects.get([]byte(project))
	for _, v := range s.volumes {
		if v.Project == project && v.Managed() {
			u.Disk += cluster.Charge(v.Size)
			if v.Size == 0 {
				u.NoDiskLimit++
			}
		}
	}
	sizes := map[string]int64{} // the hosts store an archive once, whatever its names
	for _, m := range []map[string]*cluster.Template{s.templates, s.replaced} {
		for _, t := range m {
			if t.Project == project {
				sizes[t.Digest] = max(sizes[t.Digest], t.Space())
			}
		}
	}
	for _, size := range sizes {
		u.Disk += size
	}
	for _, op := range s.operations {
		bytes := pendingBytes(op)
		if bytes == 0 {
			continue
		}
		if c := s.containers.get(op.Container); c != nil && c.Project == project {
			u.Disk += bytes
		}
	}
	return u
}

// pendingBytes returns what an operation counts in quotas until it ends.
func pendingBytes(op *cluster.Operation) int64 {
	growingSwitch := op.Kind == cluster.OpSwitch && op.Task.Bytes != 0
	needsSpace := op.Kind == cluster.OpSnapshot || growingSwitch
	if !needsSpace || op.Final() {
		return 0
	}
	return cluster.Charge(max(op.Task.Bytes, 1))
}

// HasDiskQuota reports whether a project has a disk quota.
func (s *State) HasDiskQuota(project string) bool {
	p := s.Project(project)
	return p != nil && p.Quota.Disk > 0
}

// recordsFact reports whether a command may raise the usage beyond a quota, because it records what a host already has.
func recordsFact(c Command) bool {
	switch c := c.(type) {
	case EndTask, EndCloneJob, EndBackup, FinishRestore, ReportContainer, SuspendProject:
		return true
	case BeginClusterRestore: // a project may have been above its quota
		return true
	case MoveVolume: // its container gets no files
		return true
	case BeginRestore: // it checks the usage that the finished restore will have
		return true
	case SetContainer:
		return c.Rollback
	case ReportSleep:
		return c.Bytes > 0
	}
	return false
}

// written notes that the command being applied has written an object of a project.
func (s *State) written(project string) {
	if !slices.Contains(s.writes, project) {
		s.writes = append(slices.Clip(s.writes), project)
	}
}

// checkProjects checks that every project with a written object exists, has not grown beyond a quota since before, and
// that the written containers follow its rules. replaced is the container that a new one replaces, or nil.
func (s *State) checkProjects(before *State, replaced *cluster.Container) error {
	for _, name := range s.writes {
		switch p := s.Project(name); {
		case p == nil:
			return cluster.ErrNoProject(name)
		case name == cluster.DefaultProject:
			return cluster.Refuse(cluster.ErrInvalid, "a stored record must leave the project %q empty", name)
		case p.Quota != (cluster.Quota{}):
			if err := p.Admit(before.Usage(name), s.Usage(name)); err != nil {
				return err
			}
		}
		if err := s.admitStorage(before, s.Project(name)); err != nil {
			return err
		}
	}
	return s.checkRules(before, replaced)
}

// setLimits changes the limits, and remembers the size of a layer that has yet to shrink. A rollback returns to the
// size that the layer still has.
func setLimits(c *cluster.Container, l cluster.Limits, rollback bool) {
	switch was := c.Limits.DiskSpace(); {
	case l.Disk == 0: // it reserves nothing, and no disk quota admits it
		c.FormerSpace = 0
	case l.DiskSpace() < was && c.HasLayer && !rollback:
		c.FormerSpace = max(c.FormerSpace, was)
	}
	c.Limits = l
}

// MaxSavedMemory returns the bytes that a checkpoint of a container may take on its host's disk, or 0 for no limit.
// Pages that its processes share are saved once for each, so a checkpoint can be far larger than its memory limit.
func (s *State) MaxSavedMemory(c *cluster.Container) int64 {
	if !s.HasDiskQuota(c.Project) {
		return 0
	}
	return cluster.Charge(c.Limits.RAM) + cluster.Charge(c.Limits.Swap) + max(0,
		s.Project(c.Project).Quota.Disk-s.Usage(c.Project).Disk)
}

// spaceAfter returns the FormerSpace and the SavedMemory that a container has after the report.
func (c ReportContainer) spaceAfter(old *cluster.Container) (former, memory int64) {
	former = old.FormerSpace
	memory = old.SavedMemory
	if c.LayerSpace > 0 && c.LayerSpace <= old.Limits.DiskSpace() { // otherwise the limit was lowered during the boot
		former = 0
	}
	// A failed resume keeps the memory.
	if c.SavedMemory > 0 || c.State == cluster.Running || c.State == cluster.Stopped {
		memory = c.SavedMemory
	}
	return former, memory
}

// admitCopy keeps the temporary copies of a project's running backups within the size of its disk quota. A copy
// outlives its container, so destroying containers would otherwise allow any number of them.
func (b Backups) admitCopy(op *cluster.Operation, c *cluster.Container) error {
	if !b.s.HasDiskQuota(c.Project) {
		return nil
	}
	var others int64
	for _, o := range b.Active() {
		if o.Kind == cluster.OpBackup && o.Backup.Project == cluster.ProjectName(c.Project) {
			others += o.Task.Bytes
		}
	}
	op.Task.Bytes = c.BackupSpace()
	if others > 0 && others+op.Task.Bytes > b.s.Project(c.Project).Quota.Disk {
		return cluster.Refuse(cluster.ErrLocked,
			"the running backups of project %s already hold copies of %s of disks, and its disk quota "+
				"allows no more; try again when they have finished", cluster.ProjectName(c.Project),
			cluster.Bytes(others))
	}
	return nil
}

// DigestsRemovedSince returns the digests of the templates that an earlier state had and this one lacks.
func (s *State) DigestsRemovedSince(old *State) (removed []string) {
	for _, m := range [][2]map[string]*cluster.Template{{old.templates, s.templates}, {old.replaced, s.replaced}} {
		for key, t := range m[0] {
			if m[1][key] != t && s.TemplateByDigest(t.Digest) == nil {
				removed = append(removed, t.Digest)
			}
		}
	}
	return removed
}
