package state

import (
	"cmp"
	"maps"
	"reflect"
	"slices"
	"strconv"
	"strings"

	"github.com/vzcluster/vzcluster/cluster"
)

// Project returns a project by its name or its stored form, or nil.
func (s *State) Project(name string) *cluster.Project {
	p := s.projects[cluster.ProjectName(name)]
	if p == nil && cluster.StoredProject(name) == "" {
		return &cluster.Project{Name: cluster.DefaultProject}
	}
	return p
}

// Projects returns all projects, sorted by name. They include the default project.
func (s *State) Projects() []*cluster.Project {
	all := maps.Clone(s.projects)
	all[cluster.DefaultProject] = s.Project(cluster.DefaultProject)
	return sortedProjects(all)
}

func sortedProjects(m map[string]*cluster.Project) []*cluster.Project {
	return slices.SortedFunc(maps.Values(m), func(a, b *cluster.Project) int { return cmp.Compare(a.Name, b.Name) })
}

// FindIn returns the container with a CTID, a name or a qualified name, or nil. If selected names a project, it finds
// only that project's containers. Otherwise a name without a project belongs to the default project.
func (s *State) FindIn(selected, ref string) *cluster.Container {
	c := s.containers.named(cluster.SplitName(ref, selected))
	if id, err := strconv.Atoi(ref); err == nil {
		c = s.containers.get(id)
	}
	if c == nil {
		return nil
	}
	if selected != "" && c.Project != cluster.StoredProject(selected) {
		return nil
	}
	return c
}

// usable looks up a template or network for a project. The project's own one wins over that of the default project.
func usable[T any](project, ref string, get func(key string) *T) *T {
	owner, name := cluster.SplitName(ref, project)
	foreign := owner != "" && owner != cluster.StoredProject(project)
	if foreign || strings.Contains(name, "/") {
		return nil
	}
	if found := get(cluster.Qualify(owner, name)); found != nil || name != ref {
		return found
	}
	return get(name)
}

// AddProject creates a project. The result is the *Project.
type AddProject struct {
	Project cluster.Project `json:"project"`
}

func (c AddProject) apply(s *State) (any, error) {
	p := c.Project
	if err := cmp.Or(cluster.CheckName("project", p.Name), p.Check(), s.checkNamedStorage(p.ProjectRules)); err != nil {
		return nil, err
	}
	if strings.Contains(p.Name, ".") { // it is one label of DNS names
		return nil, cluster.Refuse(cluster.ErrInvalid,
			"%q is not a valid project name; use lower-case letters, digits and '-'", p.Name)
	}
	if p.Name == "pod" || p.Name == "pods" {
		return nil, cluster.Refuse(cluster.ErrInvalid,
			"the project name %q is reserved, because %s/NAME means a container; choose another name", p.Name, p.Name)
	}
	if s.Project(p.Name) != nil {
		return nil, cluster.Refuse(cluster.ErrConflict, "project %q already exists; choose another name", p.Name)
	}
	put(s, &s.projects, p.Name, &p)
	return &p, nil
}

// SetQuota changes the quotas and rules of a project. A quota may be lower than the usage. The project's containers are
// lowered to the maxima for bandwidth and I/O, and keep their other limits. The result is the *Project.
type SetQuota struct {
	Project string              `json:"project"`
	Change  cluster.QuotaChange `json:"change"`
	Ports   *cluster.HostPorts  `json:"ports,omitempty"`   // nil: unchanged; ports that are already published stay
	Backups *int64              `json:"backups,omitempty"` // nil: unchanged
	Nesting *bool               `json:"nesting,omitempty"` // nil: unchanged; containers that have the feature keep it

	Rules *cluster.ProjectRules `json:"rules,omitempty"` // nil: unchanged
}

func (c SetQuota) apply(s *State) (any, error) {
	old := s.Project(c.Project)
	if old == nil {
		return nil, cluster.ErrNoProject(c.Project)
	}
	p := *old
	p.Quota = c.Change.Over(p.Quota)
	p.Ports = *cmp.Or(c.Ports, &p.Ports)
	p.Backups = *cmp.Or(c.Backups, &p.Backups)
	p.Nesting = *cmp.Or(c.Nesting, &p.Nesting)
	p.ProjectRules = *cmp.Or(c.Rules, &p.ProjectRules)
	if err := cmp.Or(p.Check(), s.checkNamedStorage(p.ProjectRules)); err != nil {
		return nil, err
	}
	if !reflect.DeepEqual(&p, old) {
		s.putProject(&p, !reflect.DeepEqual(p.ProjectRules, old.ProjectRules))
	}
	return &p, nil
}

// DropProject removes a project that has no objects and no users.
type DropProject struct {
	Name string `json:"name"`
}

func (c DropProject) apply(s *State) (any, error) {
	switch {
	case cluster.StoredProject(c.Name) == "":
		return nil, cluster.Refuse(cluster.ErrConflict, "the default project cannot be removed")
	case s.projects[c.Name] == nil:
		return nil, cluster.ErrNoProject(c.Name)
	}
	if left := s.contentsOf(c.Name); len(left) > 0 {
		return nil, cluster.Refuse(cluster.ErrConflict, "project %s still has %s; remove them first", c.Name,
			listSome(left))
	}
	drop(s, &s.projects, c.Name)
	return nil, nil
}

// listSome joins the first few of some descriptions, and counts the others.
func listSome(all []string) string {
	const listed = 5
	if len(all) > listed {
		all = append(all[:listed:listed], strconv.Itoa(len(all)-listed)+" more")
	}
	return strings.Join(all, ", ")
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
	for _, p := range s.SnapshotSchedules() {
		add(p.Selector.Project, "snapshot schedule "+p.Name)
	}
	for _, u := range s.Users() {
		add(u.Project, "user "+u.Name)
	}
	if s.oidc != nil {
		for _, m := range s.oidc.Groups {
			add(m.Project, "the mapping of group "+m.Group)
		}
	}
	return out
}
