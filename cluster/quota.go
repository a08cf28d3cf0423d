package cluster

import (
	"slices"
	"strconv"
)

// Quota limits what the objects of a project may reserve together. Zero means no limit.
type Quota struct {
	Containers int64 `json:"containers"` // outside the trash
	MilliCPU   int64 `json:"milli_cpu"`  // millicores
	RAM        int64 `json:"ram"`        // bytes, including swap
	Disk       int64 `json:"disk"`       // bytes of private layers, snapshots, suspended memory, volumes and templates, including the trash
	Addresses  int64 `json:"addresses"`  // IP addresses, including the trash
}

// QuotaChange changes quotas. A nil field keeps its quota, and zero removes it.
type QuotaChange struct {
	Containers *int64 `json:"containers,omitempty"`
	MilliCPU   *int64 `json:"milli_cpu,omitempty"`
	RAM        *int64 `json:"ram,omitempty"`
	Disk       *int64 `json:"disk,omitempty"`
	Addresses  *int64 `json:"addresses,omitempty"`
}

// Over returns q with the change applied.
func (c QuotaChange) Over(q Quota) Quota {
	for to, from := range map[*int64]*int64{
		&q.Containers: c.Containers, &q.MilliCPU: c.MilliCPU, &q.RAM: c.RAM, &q.Disk: c.Disk, &q.Addresses: c.Addresses,
	} {
		if from != nil {
			*to = *from
		}
	}
	return q
}

// maxCharge is more than any quota. No single limit counts as more, so that the sum of a batch cannot overflow.
const maxCharge = 1 << 48

func charge(n int64) int64 { return min(n, maxCharge) }

func (q Quota) check() error {
	for _, d := range dimensions() {
		if n := d.of(q); n < 0 || n >= maxCharge {
			return Refuse(ErrInvalid, "the %s quota must be from 0 (no quota) to below %s", d.name, d.format(maxCharge))
		}
	}
	return nil
}

// Usage is what counts against the quotas of a project.
type Usage struct {
	Quota
	NoCPULimit  int64 `json:"no_cpu_limit,omitempty"`  // containers whose CPU use is not included, because they have no limit
	NoDiskLimit int64 `json:"no_disk_limit,omitempty"` // containers and volumes whose disk use is not included
}

// plus adds o, or subtracts it if sign is -1.
func (u Usage) plus(o Usage, sign int64) Usage {
	return Usage{
		Quota{
			u.Containers + sign*o.Containers, u.MilliCPU + sign*o.MilliCPU, u.RAM + sign*o.RAM,
			u.Disk + sign*o.Disk, u.Addresses + sign*o.Addresses,
		},
		u.NoCPULimit + sign*o.NoCPULimit, u.NoDiskLimit + sign*o.NoDiskLimit,
	}
}

// usage returns what a container counts, without its volumes. In the trash it keeps its files, its
// suspended memory and its addresses.
func (c *Container) usage() (u Usage) {
	if u.Disk = charge(c.LayerSpace()) + c.memorySpace(); c.Limits.Disk == 0 {
		u.NoDiskLimit = 1
	}
	for _, snap := range c.Snapshots {
		u.Disk += charge(snap.Bytes)
	}
	u.Addresses = int64(len(c.Addresses))
	for _, n := range c.NICs {
		u.Addresses += int64(len(n.Addresses))
	}
	if c.InTrash() {
		return u
	}
	u.Containers, u.RAM = 1, charge(charge(c.Limits.RAM)+charge(c.Limits.Swap))
	if u.MilliCPU = charge(c.Limits.MilliCPU); u.MilliCPU == 0 {
		u.NoCPULimit = 1
	}
	return u
}

// countUsage adds a container to the usage of its project, or subtracts it if sign is -1.
func (t *table) countUsage(c *Container, sign int64) {
	key := []byte(c.Project)
	was, _ := t.projects.get(key)
	if now := was.plus(c.usage(), sign); now != (Usage{}) {
		t.projects.put(key, now)
		return
	}
	t.projects.drop(key)
}

// Usage returns what counts against the quotas of a project. Its cost does not grow with the number of containers.
func (s *State) Usage(project string) Usage {
	project = StoredProject(project)
	u, _ := s.containers.projects.get([]byte(project))
	for _, v := range s.volumes {
		if v.Project == project && v.Managed() {
			if u.Disk += charge(v.Size); v.Size == 0 {
				u.NoDiskLimit++
			}
		}
	}
	sizes := map[string]int64{} // the hosts store an archive once, whatever its names
	for _, m := range []map[string]*Template{s.templates, s.replaced} {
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
		if op.Kind != OpSnapshot && (op.Kind != OpSwitch || op.Task.Bytes == 0) || op.Final() {
			continue
		}
		if c := s.containers.get(op.Container); c != nil && c.Project == project {
			u.Disk += charge(max(op.Task.Bytes, 1))
		}
	}
	return u
}

// dimension is one kind of quota.
type dimension struct {
	name   string
	of     func(Quota) int64
	format func(int64) string
	advice string
}

func dimensions() []dimension {
	count := func(n int64) string { return strconv.FormatInt(n, 10) }
	return []dimension{
		{"container", func(q Quota) int64 { return q.Containers }, count, "destroy a container"},
		{"CPU", func(q Quota) int64 { return q.MilliCPU }, Cores, "choose a lower --cpus"},
		{"memory", func(q Quota) int64 { return q.RAM }, Bytes, "choose a lower --ram or --swap"},
		{"disk", func(q Quota) int64 { return q.Disk }, Bytes, "choose a lower --disk or --size, delete snapshots, volumes or templates, run 'vzcluster trash empty'"},
		{"address", func(q Quota) int64 { return q.Addresses }, count, "remove an address, run 'vzcluster trash empty'"},
	}
}

// admit returns ErrQuota if the usage grows beyond a quota. Usage that does not grow is always admitted.
func (p *Project) admit(before, after Usage) error {
	for _, d := range dimensions() {
		limit, was, now := d.of(p.Quota), d.of(before.Quota), d.of(after.Quota)
		if limit > 0 && now > was && now > limit {
			return Refuse(ErrQuota, "the %s quota of project %s is %s: %s in use, %s more requested; %s, or ask an administrator to raise the quota",
				d.name, p.Name, d.format(limit), d.format(was), d.format(now-was), d.advice)
		}
	}
	unlimited := func(quota, limit, used, advice string) error {
		return Refuse(ErrQuota, "the %s quota of project %s is %s: %s in use, no limit requested; %s", quota, p.Name, limit, used, advice)
	}
	switch {
	case p.Quota.MilliCPU > 0 && after.NoCPULimit > before.NoCPULimit:
		return unlimited("CPU", Cores(p.Quota.MilliCPU), Cores(before.MilliCPU), "give the container a limit with --cpus")
	case p.Quota.Disk > 0 && after.NoDiskLimit > before.NoDiskLimit:
		return unlimited("disk", Bytes(p.Quota.Disk), Bytes(before.Disk), "give a container a limit with --disk, and a volume with --size")
	}
	return nil
}

// HasDiskQuota reports whether a project has a disk quota.
func (s *State) HasDiskQuota(project string) bool {
	p := s.Project(project)
	return p != nil && p.Quota.Disk > 0
}

// recordsFact reports whether a command may raise the usage beyond a quota, because it records what a host already has.
func recordsFact(c Command) bool {
	switch c := c.(type) {
	case EndTask, EndBackup, FinishRestore, ReportContainer:
		return true
	case BeginClusterRestore: // a project may have been above its quota
		return true
	case BeginRestore: // it checks the usage that the finished restore will have
		return true
	case SetContainer:
		return c.Rollback
	}
	return false
}

// written notes that the command being applied has written an object of a project.
func (s *State) written(project string) {
	if !slices.Contains(s.writes, project) {
		s.writes = append(slices.Clip(s.writes), project)
	}
}

// checkProjects checks that every project with a written object exists, and has not grown beyond a quota since before.
func (s *State) checkProjects(before *State) error {
	for _, name := range s.writes {
		switch p := s.Project(name); {
		case p == nil:
			return ErrNoProject(name)
		case name == DefaultProject:
			return Refuse(ErrInvalid, "a stored record must leave the project %q empty", name)
		case p.Quota != (Quota{}):
			if err := p.admit(before.Usage(name), s.Usage(name)); err != nil {
				return err
			}
		}
	}
	return nil
}
