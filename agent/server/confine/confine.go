// Package confine restricts what users other than the cluster's administrators may put into a request, and what the
// users of a project see in a response. Package auth decides which routes they may call, and the handlers find only
// the objects of the selected project.
//
// The one rule for callers: a handler decodes its body with rpc.ReadJSON and responds through rpc.JSON.
package confine

import (
	"net/http"
	"slices"
	"strings"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/agent/rpc"
	"github.com/vzcluster/vzcluster/cluster"
)

// policy implements rpc.Policy for one request of a user who is not an administrator of the cluster.
type policy struct {
	state  func() *cluster.State
	caller rpc.Caller
	ref    string // the container in the request's path, if any
}

// Wrap returns a handler that applies the restrictions to next. Wrap the handler that does the work, not the one that
// forwards the request, so that the checks see the same replica.
func Wrap(route api.Route, state func() *cluster.State, next http.HandlerFunc) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		p := &policy{state: state, caller: rpc.CallerOf(r.Context()), ref: r.PathValue("ct")}
		if !p.caller.Confined && (p.caller.Role == cluster.RoleAdmin || p.caller.User == "") {
			next(w, r)
			return
		}
		if strings.Contains(string(route), "/local/containers/{id}") {
			p.ref = r.PathValue("id")
		}
		if err := p.checkRoute(route, r); err != nil {
			rpc.Respond(w, nil, err)
			return
		}
		next(w, r.WithContext(rpc.WithPolicy(r.Context(), p)))
	}
}

// container returns the container in the request's path.
func (p *policy) container() (*cluster.Container, error) {
	if c := p.state().FindIn(p.caller.Project, p.ref); c != nil {
		return c, nil
	}
	return nil, rpc.NotFound("container", p.ref, "vzcluster ls")
}

// checkRoute refuses the requests that the route's access admits, but whose target makes them an administrator's.
func (p *policy) checkRoute(route api.Route, r *http.Request) error {
	switch route {
	case api.RoutePeerExec, api.RoutePeerFiles, api.RoutePeerFilesPut, api.RoutePeerCustomize, api.RouteReinstall, api.RouteSnapshotSwitch:
		c, err := p.container()
		if err != nil {
			return err
		}
		return p.checkEnter(c)
	case api.RoutePlanAction:
		op, action := p.state().Operation(r.PathValue("id")), r.PathValue("action")
		if op != nil && (op.Leave || op.Park || op.Maintenance != nil) && (action == "approve" || action == "resume") {
			return p.deny("run a plan that removes, powers off or maintains hosts")
		}
	}
	return nil
}

// checkEnter refuses to run code or change files in a container that has access to its host.
func (p *policy) checkEnter(c *cluster.Container) error {
	if slices.ContainsFunc(c.Mounts, isHostMount) || slices.ContainsFunc(c.Features, isDevice) {
		return p.deny("access the files or processes of " + c.Ref() + ", which has a directory or device of its host")
	}
	return nil
}

// isHostMount reports whether a stored mount shows a directory of a host.
func isHostMount(m cluster.Mount) bool { return m.Volume == "" || strings.HasPrefix(m.Source, "/") }

func isDevice(feature string) bool { return strings.HasPrefix(feature, "/") }

func (p *policy) deny(action string) error {
	return api.Errorf(api.CodeDenied, "ask an administrator of the cluster", "user %s may not %s", p.caller.User, action)
}
