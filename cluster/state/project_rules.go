package state

import (
	"cmp"
	"maps"
	"slices"

	"github.com/vzcluster/vzcluster/cluster"
)

// RulesOf returns the rules of a project, or none if it does not exist.
func (s *State) RulesOf(project string) cluster.ProjectRules {
	if p := s.projects[cluster.ProjectName(project)]; p != nil {
		return p.ProjectRules
	}
	return cluster.ProjectRules{}
}

// checkRules checks the containers that were written since before against the maxima and the networks of their
// projects. A container may keep what it had, and a new one what the container had that it replaces, if any.
func (s *State) checkRules(before *State, replaced *cluster.Container) error {
	for _, id := range s.ChangedContainers(before) {
		c := s.Container(id)
		former := cmp.Or(before.Container(id), replaced)
		if c == nil || c == former {
			continue
		}
		p := s.Project(c.Project) // checkProjects has found it
		if former != nil && former.InTrash() && !c.InTrash() {
			former = nil // a container that has replaced it may have kept the same exceptions
		}
		if former != nil && former.Project != c.Project {
			former = nil
		}
		if err := cmp.Or(s.admitNICs(before, p, former, c), p.AdmitLimits(former, c)); err != nil {
			return err
		}
	}
	return nil
}

// admitNICs returns ErrQuota if c has gained something in a network that is not granted, or addresses beyond a quota.
func (s *State) admitNICs(before *State, p *cluster.Project, former, c *cluster.Container) error {
	grants := p.Grants()
	for _, nic := range c.AllNICs() {
		network := cmp.Or(nic.Network, cluster.DefaultNetwork)
		quota, granted := grants[network]
		if owner, _ := cluster.SplitName(network, ""); !granted && owner != c.Project && !hasNIC(former, nic) {
			return cluster.Refuse(cluster.ErrQuota, "network %s is not granted to project %s; choose another network, "+
				"or ask an administrator to run 'vzcluster project set %s --grant-network %s'", network, p.Name, p.Name,
				network)
		}
		// The limits on bandwidth apply to each interface, so a second one would double them.
		limitsBandwidth := p.Maxima["net_in"] != nil || p.Maxima["net_out"] != nil
		if limitsBandwidth && countNICs(c, network) > max(1, countNICs(former, network)) {
			return cluster.Refuse(cluster.ErrQuota, "project %s has a maximum for bandwidth, so a container can have "+
				"only one interface in network %s; add an address to that interface instead", p.Name, network)
		}
		was := before.AddressesIn(c.Project, network)
		now := s.AddressesIn(c.Project, network)
		if quota > 0 && now > was && now > quota {
			return cluster.Refuse(cluster.ErrQuota, "the address quota of project %s in network %s is %d: %d in use, "+
				"%d more requested; remove an address, run 'vzcluster trash empty', or ask an administrator to raise "+
				"the quota", p.Name, network, quota, was, now-was)
		}
	}
	return nil
}

// countNICs returns how many interfaces c, which may be nil, has in a network.
func countNICs(c *cluster.Container, network string) int {
	if c == nil {
		return 0
	}
	return len(slices.DeleteFunc(c.AllNICs(),
		func(n cluster.NIC) bool { return cmp.Or(n.Network, cluster.DefaultNetwork) != network }))
}

// hasNIC reports whether c, which may be nil, has that interface in the same network, with at least its addresses.
func hasNIC(c *cluster.Container, nic cluster.NIC) bool {
	if c == nil {
		return false
	}
	had, ok := c.NIC(nic.Name)
	return ok && cmp.Or(had.Network, cluster.DefaultNetwork) == cmp.Or(nic.Network, cluster.DefaultNetwork) &&
		!slices.ContainsFunc(nic.AddressRequest(),
			func(a string) bool { return !slices.Contains(had.AddressRequest(), a) })
}

func takenKey(project, network string) []byte {
	return []byte(cluster.StoredProject(project) + "\x00" + cmp.Or(network, cluster.DefaultNetwork))
}

// AddressesIn returns the number of addresses that a project's containers have in a network, including the trash.
func (s *State) AddressesIn(project, network string) int64 {
	n, _ := s.containers.taken.get(takenKey(project, network))
	return int64(n)
}

// putProject stores a changed project, and writes its containers again if the change affects them. Their hosts then
// see a new record, also if only the project's firewall has changed.
func (s *State) putProject(p *cluster.Project, affectsContainers bool) {
	put(s, &s.projects, p.Name, p)
	for _, old := range s.list() {
		if affectsContainers && old.Project == cluster.StoredProject(p.Name) {
			ct := *old
			ct.Limits = p.Throttle(ct.Limits)
			s.putContainer(&ct)
		}
	}
}

// revokeNetwork removes the grants of a network, so that a later one of the same name does not inherit them.
func (s *State) revokeNetwork(key string) {
	for _, old := range s.Projects() {
		if _, granted := old.Networks[key]; granted {
			p := *old
			p.Networks = maps.Clone(p.Networks)
			delete(p.Networks, key)
			s.putProject(&p, false)
		}
	}
}

// SuspendProject suspends a project, or resumes it if Suspension is nil. The result is the *Project. A repeat changes
// at most the reason.
type SuspendProject struct {
	Project    string              `json:"project"`
	Suspension *cluster.Suspension `json:"suspension,omitempty"`
}

func (c SuspendProject) apply(s *State) (any, error) {
	old := s.Project(c.Project)
	switch {
	case old == nil:
		return nil, cluster.ErrNoProject(c.Project)
	case c.Suspension == nil && old.Suspension == nil:
		return old, nil
	}
	p := *old
	p.Suspension = c.Suspension
	if c.Suspension != nil && old.Suspension != nil {
		p.Suspension = &cluster.Suspension{
			Since: old.Suspension.Since, Reason: cmp.Or(c.Suspension.Reason, old.Suspension.Reason),
		}
	}
	if err := p.Check(); err != nil {
		return nil, err
	}
	s.putProject(&p, true)
	return &p, nil
}

// suspension returns that of a project, or nil.
func (s *State) suspension(project string) *cluster.Suspension {
	if p := s.projects[project]; p != nil {
		return p.Suspension
	}
	return nil
}

// checkMayRun returns ErrConflict if a container is disabled, or its project is suspended.
func (s *State) checkMayRun(c *cluster.Container) error {
	if why := s.suspension(c.Project); why != nil {
		return cluster.Refuse(cluster.ErrConflict, "%s; resume it with 'vzcluster project resume %s'",
			why.Describe(c.Project), c.Project)
	}
	if c.Disabled {
		return cluster.Refuse(cluster.ErrConflict, "%s is disabled; enable it with 'vzcluster set %s --disabled=false'",
			c.Ref(), c.Key())
	}
	return nil
}

// updateHold keeps a container from running while its project is suspended, and starts it again afterwards. It sees
// every record that is stored, so no command can start the container. The desired state must not change while an
// operation locks the container; the record that unlocks it catches up.
func (s *State) updateHold(c *cluster.Container) {
	mustNotStart := c.InTrash() || c.Disabled || c.Desired == cluster.WantDestroyed
	if c.Held == cluster.WantRunning && mustNotStart {
		c.Held = cluster.WantStopped
	}

	switch suspended := s.suspension(c.Project) != nil; {
	case suspended && c.Desired == cluster.WantRunning && c.Operation == "":
		c.Held = cluster.WantRunning
		c.Desired = cluster.WantStopped
		c.GraceMS = 0
		if c.State == cluster.Suspended { // it was about to resume, and a stop would delete its memory
			c.Desired = cluster.WantSuspended
		}
		c.Epoch++
	case suspended:
		c.Held = cmp.Or(c.Held, cluster.WantStopped)
	case c.Held != cluster.WantRunning:
		c.Held = ""
	case c.Operation == "":
		c.Held = ""
		c.Desired = cluster.WantRunning
		c.Epoch++
	}
}

// hasDisabled reports whether a container with this origin is disabled, also in the trash.
func (s *State) hasDisabled(origin cluster.Origin) bool {
	return slices.ContainsFunc(s.containers.all(),
		func(c *cluster.Container) bool { return c.Disabled && c.Lineage() == origin })
}

// copyRules adapts a container that is made from the files and settings of source. It cannot be asked for other limits,
// so it gets the maxima for bandwidth and I/O. It is disabled if source is disabled now.
func (s *State) copyRules(ct, source *cluster.Container, note func(format string, args ...any)) {
	if limits := s.RulesOf(ct.Project).Throttle(ct.Limits); limits != ct.Limits {
		ct.Limits = limits
		note("its limits on bandwidth and I/O were lowered to the maxima of project %s",
			cluster.ProjectName(ct.Project))
	}
	if !ct.Disabled && s.hasDisabled(source.Lineage()) {
		ct.Disabled = true
		note("it is disabled, because the container that it is a copy of is disabled")
	}
}
