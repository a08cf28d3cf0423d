package cluster

import (
	"cmp"
	"strings"
	"time"
)

// Project owns containers, volumes, templates and networks, and limits what they may use.
type Project struct {
	Name    string    `json:"name"`
	Quota   Quota     `json:"quota,omitzero"`
	Ports   HostPorts `json:"ports,omitempty"`
	Backups int64     `json:"backups,omitempty"` // see BackupQuota
	Nesting bool      `json:"nesting,omitempty"` // its users may enable FeatureNesting
	Created time.Time `json:"created,omitzero"`

	ProjectRules
	Suspension *Suspension `json:"suspension,omitempty"` // nil: it is not suspended
}

func (p *Project) Check() error {
	if p.Backups < 0 {
		return Refuse(ErrInvalid, "the backup quota cannot be negative; use 0 for the default")
	}
	if p.Suspension != nil && StoredProject(p.Name) == "" {
		return Refuse(ErrInvalid, "the default project cannot be suspended; stop its containers instead")
	}
	if p.Suspension != nil && len(p.Suspension.Reason) > MaxText {
		return Refuse(ErrInvalid, "the reason can have at most %d bytes", MaxText)
	}
	return cmp.Or(p.Quota.Check(), p.Ports.Check(), p.ProjectRules.check())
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

// ErrNoProject returns the error for a project that does not exist.
func ErrNoProject(name string) error {
	return Refuse(ErrNotFound, "project %q not found; 'vzcluster project ls' shows the projects", ProjectName(name))
}
