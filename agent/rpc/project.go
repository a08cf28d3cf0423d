package rpc

import (
	"cmp"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/cluster"
)

// Key returns the qualified name of the object that ref names for the caller. If that is outside the selected project,
// it returns an error that does not depend on whether the object exists. what is the kind of object, such as "volume".
func (c Caller) Key(what, ref string) (string, error) {
	project, name := cluster.SplitName(ref, c.Project)
	if cluster.CheckName(what, name) != nil || !c.Sees(project) {
		return "", cluster.Refuse(cluster.ErrNotFound, "%s %q not found; 'vzcluster %s ls' shows the %ss", what, ref,
			what, what)
	}
	return cluster.Qualify(project, name), nil
}

// NewName returns the project, in its stored form, and the name of a new object. The request may give a project in its
// own field, as in "acme/web", or by selecting it. These must agree.
func (c Caller) NewName(field, ref string) (project, name string, err error) {
	project, name = cluster.SplitName(ref, cmp.Or(field, c.Project))
	if c.Confined && !c.Sees(project) {
		return "", "", cluster.ErrNoProject(project)
	}
	for _, given := range []string{field, c.Project} {
		if given != "" && given != cluster.ProjectName(project) {
			return "", "", api.Errorf(api.CodeUsage, "name only one", "the request names the projects %s and %s", given,
				cluster.ProjectName(project))
		}
	}
	return project, name, nil
}

// Uses reports whether the request covers a template or network of a project, given in its stored form. Every project
// may use those of the default project.
func (c Caller) Uses(stored string) bool { return stored == "" || c.Sees(stored) }
