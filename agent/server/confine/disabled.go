package confine

import (
	"cmp"
	"net/http"
	"strconv"
	"strings"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/cluster/state"
)

// checkDisabled refuses every request of a project's user that changes a disabled container.
func (p *policy) checkDisabled(route api.Route) error {
	if !p.caller.Confined || !changesContainer(route) {
		return nil
	}
	s := p.state()
	targets := []*cluster.Container{s.Container(p.id)}
	if route == api.RouteTrashRestore {
		_, name := cluster.SplitName(p.ref, p.caller.Project)
		for _, c := range s.Containers() {
			if !c.InTrash() || !p.caller.Sees(c.Project) {
				continue
			}
			if c.Name == name || isCTID(p.ref, c.ID) {
				targets = append(targets, c)
			}
		}
	}
	for _, c := range targets {
		if c != nil && c.Disabled {
			return api.Errorf(api.CodeDenied, "ask an administrator of the cluster to enable it",
				"%s is disabled, so user %s may not change it", c.Ref(), p.caller.User)
		}
	}
	switch route {
	case api.RouteTrashRestore:
		return p.checkNoneDisabled("take a container out of the trash")
	case api.RoutePeerRootPut:
		return p.checkNoneDisabled("import a container")
	}
	return nil
}

// checkNoneDisabled refuses an action of a project's user while a container of the project is disabled. The action is
// one that makes a container from files that may be those of the disabled one. The cluster cannot tell, because the
// user can edit a file before uploading it.
func (p *policy) checkNoneDisabled(action string) error {
	if !p.caller.Confined {
		return nil
	}
	for _, c := range p.state().Containers() {
		if c.Disabled && p.caller.Sees(c.Project) && c.Desired != cluster.WantDestroyed {
			return p.deny(action + " while " + c.Ref() + " is disabled")
		}
	}
	return nil
}

// checkOwnTemplate applies checkNoneDisabled to the templates whose files come from the project's users.
func (p *policy) checkOwnTemplate(name string) error {
	switch t := p.state().TemplateFor(cluster.StoredProject(p.caller.Project), name); {
	case cluster.IsImported(name):
		return p.checkNoneDisabled("import a container")
	case t != nil && p.caller.Sees(t.Project):
		return p.checkNoneDisabled("use the project's own template " + t.Name)
	}
	return nil
}

// checkReinstall applies checkOwnTemplate to a reinstall. Without a template, the container keeps its own.
func (p *policy) checkReinstall(template string) error {
	c, err := p.container()
	if err != nil {
		return err
	}
	return p.checkOwnTemplate(cmp.Or(template, c.Template))
}

// checkRestoredFiles applies checkNoneDisabled to every restore, except that of an existing container from one of its
// own backups in a target.
func (p *policy) checkRestoredFiles(begin *state.BeginRestore, original *cluster.Container) error {
	fromTarget := begin.Operation.Backup.Target != ""
	exists := original != nil && !original.InTrash()
	if fromTarget && exists && original.Lineage() == begin.Manifest.Container.Lineage() {
		return nil
	}
	return p.checkNoneDisabled("restore from a file, or as a new container,")
}

func isCTID(ref string, id int) bool {
	n, err := strconv.Atoi(ref)
	return err == nil && n == id
}

func changesContainer(route api.Route) bool {
	writes := route.Method() != http.MethodGet && strings.Contains(route.Path(), "{ct}")
	return writes || route.Has(api.NeedsEnabled)
}
