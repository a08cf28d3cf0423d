// Package confine restricts what users other than the cluster's administrators may put into a request, and what the
// users of a project see in a response. Package auth decides which routes they may call, and the handlers find only
// the objects of the selected project.
//
// The one rule for callers: a handler decodes its body with rpc.ReadJSON and responds through rpc.JSON.
package confine

import (
	"cmp"
	"net/http"
	"slices"
	"strconv"
	"strings"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/agent/rpc"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/cluster/state"
)

// policy implements rpc.Policy for one request of a user who is not an administrator of the cluster.
type policy struct {
	state  func() *state.State
	caller rpc.Caller
	ref    string // the container in the request's path, if any
	id     int    // its CTID when the request arrived; 0 if there was none
}

// Wrap returns a handler that applies the restrictions to next. Wrap the handler that does the work, not the one that
// forwards the request, so that the checks see the same replica.
func Wrap(route api.Route, state func() *state.State, next http.HandlerFunc) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		p := &policy{state: state, caller: rpc.CallerOf(r.Context())}
		if p.caller.Unrestricted() {
			next(w, r)
			return
		}
		placeholder := "ct"
		if strings.Contains(string(route), "/local/containers/{id}") {
			placeholder = "id"
		}
		// A rename must not make the checks and the handler find different containers. In the trash, a name means
		// another one.
		p.ref = r.PathValue(placeholder)
		if c := state().FindIn(p.caller.Project, p.ref); c != nil && p.ref != "" && route != api.RouteTrashRestore {
			p.id = c.ID
			r.SetPathValue(placeholder, strconv.Itoa(c.ID))
		}
		if err := cmp.Or(p.checkDisabled(route), p.checkRoute(route, r)); err != nil {
			rpc.Respond(w, nil, err)
			return
		}
		next(w, r.WithContext(rpc.WithPolicy(r.Context(), p)))
	}
}

// container returns the container in the request's path.
func (p *policy) container() (*cluster.Container, error) {
	if c := p.state().FindIn(p.caller.Project, strconv.Itoa(p.id)); c != nil {
		return c, nil
	}
	return nil, rpc.NotFound("container", p.ref, "vzcluster ls")
}

// checkRoute refuses the requests that the route's access admits, but whose target makes them an administrator's.
func (p *policy) checkRoute(route api.Route, r *http.Request) error {
	if route.Has(api.Enters) {
		c, err := p.container()
		if err != nil {
			return err
		}
		return p.checkEnter(c)
	}
	switch route {
	case api.RouteAction:
		if r.PathValue("action") == "destroy" && !p.caller.Role.Includes(cluster.RoleOperator) {
			return p.deny("destroy a container")
		}
	case api.RouteBackupExport:
		c, err := p.container()
		if err != nil {
			return err
		}
		return p.checkExport(c)
	case api.RouteTemplateDelete:
		t := p.state().TemplateFor(cluster.StoredProject(p.caller.Project), r.PathValue("name"))
		ofDefaultProject := t != nil && t.Project == ""
		if p.caller.Confined && ofDefaultProject && !p.caller.Sees("") {
			return p.deny("delete template " + t.Name + ", which belongs to the project default")
		}
		if key, err := p.caller.Key("template", r.PathValue("name")); err == nil {
			return p.checkKeepsInit(state.DropTemplate{Name: key})
		}
	case api.RouteVolumeDelete:
		key, _ := p.caller.Key("volume", r.PathValue("name")) // the handler reports the error
		if v := p.state().Volume(key); v != nil && !v.Managed() {
			return p.deny("delete volume " + v.Name + ", which is a directory of a host")
		}
	case api.RoutePlanAction:
		op := p.state().Operation(r.PathValue("id"))
		if op == nil {
			return nil
		}
		action := r.PathValue("action")
		runs := action == "approve" || action == "resume"
		changesHosts := op.Leave || op.Park || op.Maintenance != nil
		if runs && changesHosts {
			return p.deny("run a plan that removes, powers off or maintains hosts")
		}
	}
	return nil
}

// checkEnter refuses to run code or change files in a container that has access to its host.
func (p *policy) checkEnter(c *cluster.Container) error {
	if reachesHost(c) {
		return p.deny("access the files or processes of " + c.Ref() + ", which has a directory or device of its host")
	}
	return nil
}

// checkKeepsInit refuses a change of templates that gives another init command to a container with access to its host.
// A container keeps its archive, but takes that command from a template that has the archive.
func (p *policy) checkKeepsInit(change state.Command) error {
	before := p.state()
	after, _, err := before.Apply(change)
	if err != nil {
		return nil // the commit decides, because this replica may be behind
	}
	for _, c := range before.Containers() {
		if !reachesHost(c) {
			continue
		}
		old := before.TemplateOf(c, c.Digest)
		now := after.TemplateOf(c, c.Digest)
		if old == nil || now == nil {
			continue
		}
		if !slices.Equal(old.Init, now.Init) || !old.Image.Equal(now.Image) {
			return p.deny("change the init command of " + c.Ref() + ", which has a directory or device of its host")
		}
	}
	return nil
}

func reachesHost(c *cluster.Container) bool {
	return slices.ContainsFunc(c.Mounts, isHostMount) || slices.ContainsFunc(c.Features, isDevice)
}

// isHostMount reports whether a stored mount shows a directory of a host.
func isHostMount(m cluster.Mount) bool { return m.Volume == "" || strings.HasPrefix(m.Source, "/") }

func isDevice(feature string) bool { return strings.HasPrefix(feature, "/") }

func (p *policy) deny(action string) error {
	return api.Errorf(api.CodeDenied, "ask an administrator of the cluster", "user %s may not %s",
		p.caller.User, action)
}
