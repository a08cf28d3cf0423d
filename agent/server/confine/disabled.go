package confine

import (
	"net/http"
	"strconv"
	"strings"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/cluster"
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
			if c.InTrash() && p.caller.Sees(c.Project) && (c.Name == name || isCTID(p.ref, c.ID)) {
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
	return nil
}

func isCTID(ref string, id int) bool {
	n, err := strconv.Atoi(ref)
	return err == nil && n == id
}

func changesContainer(route api.Route) bool {
	switch route {
	case api.RoutePeerExec, api.RoutePeerFilesPut, api.RoutePeerRootPut, api.RoutePeerCustomize:
		return true
	}
	return route.Method() != http.MethodGet && strings.Contains(route.Path(), "{ct}")
}
