package cluster

import (
	"cmp"
	"maps"
	"slices"
	"strconv"
	"strings"
	"time"
)

// Project owns containers, volumes, templates and networks, and limits what they may use.
type Project struct {
	Name    string    `json:"name"`
	Quota   Quota     `json:"quota,omitzero"`
	Ports   HostPorts `json:"ports,omitempty"`
	Backups int64     `json:"backups,omitempty"` // see BackupQuota
	Created time.Time `json:"created,omitzero"`
}

func (p *Project) check() error {
	if p.Backups < 0 {
		return Refuse(ErrInvalid, "the backup quota cannot be negative; use 0 for the default")
	}
	return cmp.Or(p.Quota.check(), p.Ports.check())
}

// Qualify returns the name that identifies an object in the whole cluster: "acme/web", or only "web" in the default
// project. Project may be in its stored form.
func Qualify(project, name string) string {
	if StoredProject(project) == "" {
		return name
	}
	return project + "/" + name
}

// SplitName parses "web" or "acme/web", and returns the project in its stored form. A name without a project belongs to
// home.
func SplitName(ref, home string) (project, name string) {
	project, name, qualified := strings.Cut(ref, "/")
	if !qualified || project == "" {
		return StoredProject(home), ref
	}
	return StoredProject(project), name
}

// Key returns the qualified name; see Qualify.
func (c *Container) Key() string { return Qualify(c.Project, c.Name) }

// Key returns the qualified name; see Qualify.
func (v *Volume) Key() string { return Qualify(v.Project, v.Name) }

// Key returns the qualified name; see Qualify.
func (t *Template) Key() string { return Qualify(t.Project, t.Name) }

// Key returns the qualified name; see Qualify.
func (n *Network) Key() string { return Qualify(n.Project, n.Name) }

// Project returns a project by its name or its stored form, or nil.
func (s *State) Project(name string) *Project {
	p := s.projects[ProjectName(name)]
	if p == nil && StoredProject(name) == "" {
		return &Project{Name: DefaultProject}
	}
	return p
}

// Projects returns all projects, sorted by name. They include the default project.
func (s *State) Projects() []*Project {
	all := maps.Clone(s.projects)
	all[DefaultProject] = s.Project(DefaultProject)
	return sortedProjects(all)
}

func sortedProjects(m map[string]*Project) []*Project {
	return slices.SortedFunc(maps.Values(m), func(a, b *Project) int { return cmp.Compare(a.Name, b.Name) })
}

// ErrNoProject returns the error for a project that does not exist.
func ErrNoProject(name string) error {
	return Refuse(ErrNotFound, "project %q not found; 'vzcluster project ls' shows the projects", ProjectName(name))
}

// FindIn returns the container with a CTID, a name or a qualified name, or nil. If selected names a project, it finds
// only that project's containers. Otherwise a name without a project belongs to the default project.
func (s *State) FindIn(selected, ref string) *Container {
	c := s.containers.named(SplitName(ref, selected))
	if id, err := strconv.Atoi(ref); err == nil {
		c = s.containers.get(id)
	}
	if c == nil || selected != "" && c.Project != StoredProject(selected) {
		return nil
	}
	return c
}

// usable looks up a template or network for a project. The project's own one wins over that of the default project.
func usable[T any](project, ref string, get func(key string) *T) *T {
	owner, name := SplitName(ref, project)
	if owner != "" && owner != StoredProject(project) || strings.Contains(name, "/") {
		return nil
	}
	if found := get(Qualify(owner, name)); found != nil || name != ref {
		return found
	}
	return get(name)
}

// AddProject creates a project. The result is the *Project.
type AddProject struct {
	Project Project `json:"project"`
}

func (c AddProject) apply(s *State) (any, error) {
	p := c.Project
	if err := cmp.Or(CheckName("project", p.Name), p.check()); err != nil {
		return nil, err
	}
	if strings.Contains(p.Name, ".") { // it is one label of DNS names
		return nil, Refuse(ErrInvalid, "%q is not a valid project name; use lower-case letters, digits and '-'", p.Name)
	}
	if p.Name == "pod" || p.Name == "pods" {
		return nil, Refuse(ErrInvalid, "the project name %q is reserved, because %s/NAME means a container; choose another name", p.Name, p.Name)
	}
	if s.Project(p.Name) != nil {
		return nil, Refuse(ErrConflict, "project %q already exists; choose another name", p.Name)
	}
	put(s, &s.projects, p.Name, &p)
	return &p, nil
}

// SetQuota changes the quotas of a project. A quota may be lower than the usage. The result is the *Project.
type SetQuota struct {
	Project string      `json:"project"`
	Change  QuotaChange `json:"change"`
	Ports   *HostPorts  `json:"ports,omitempty"`   // nil: unchanged; ports that are already published stay
	Backups *int64      `json:"backups,omitempty"` // nil: unchanged
}

func (c SetQuota) apply(s *State) (any, error) {
	old := s.Project(c.Project)
	if old == nil {
		return nil, ErrNoProject(c.Project)
	}
	p := *old
	p.Quota, p.Ports = c.Change.Over(p.Quota), *cmp.Or(c.Ports, &p.Ports)
	p.Backups = *cmp.Or(c.Backups, &p.Backups)
	if err := p.check(); err != nil {
		return nil, err
	}
	if p != *old {
		put(s, &s.projects, p.Name, &p)
	}
	return &p, nil
}

// DropProject removes a project that has no objects and no users.
type DropProject struct {
	Name string `json:"name"`
}

func (c DropProject) apply(s *State) (any, error) {
	switch {
	case StoredProject(c.Name) == "":
		return nil, Refuse(ErrConflict, "the default project cannot be removed")
	case s.projects[c.Name] == nil:
		return nil, ErrNoProject(c.Name)
	}
	if left := s.contentsOf(c.Name); len(left) > 0 {
		const listed = 5
		if len(left) > listed {
			left = append(left[:listed], strconv.Itoa(len(left)-listed)+" more")
		}
		return nil, Refuse(ErrConflict, "project %s still has %s; remove them first", c.Name, strings.Join(left, ", "))
	}
	drop(s, &s.projects, c.Name)
	return nil, nil
}

// contentsOf describes everything that belongs to a project.
func (s *State) contentsOf(project string) (out []string) {
	add := func(owner, text string) {
		if owner == project {
			out = append(out, text)
		}
	}
	for _, c := range s.list() {
		if c.InTrash() {
			add(c.Project, "container "+c.Ref()+" in the trash")
		} else {
			add(c.Project, "container "+c.Ref())
		}
	}
	for _, v := range s.Volumes() {
		add(v.Project, "volume "+v.Name)
	}
	for _, t := range s.Templates() {
		add(t.Project, "template "+t.Name)
	}
	for _, n := range s.Networks() {
		add(n.Project, "network "+n.Name)
	}
	for _, p := range s.Backups().Schedules() {
		add(p.Selector.Project, "backup schedule "+p.Name)
	}
	for _, u := range s.Users() {
		add(u.Project, "user "+u.Name)
	}
	return out
}
