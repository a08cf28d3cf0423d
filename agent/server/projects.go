package server

import (
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/agent/leader/containers"
	"github.com/vzcluster/vzcluster/agent/rpc"
	"github.com/vzcluster/vzcluster/agent/store"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/cluster/setting"
	"github.com/vzcluster/vzcluster/cluster/state"
	"github.com/vzcluster/vzcluster/runtime/sys/wait"
)

// projectAPI serves the routes of projects.
type projectAPI struct {
	Store      *store.Store
	Containers *containers.Controller

	locks wait.Locks[string] // by name; a change that reads a project must not undo a concurrent one
}

func (pa *projectAPI) handlers() rpc.Handlers {
	return rpc.Handlers{
		api.RouteProjects:      rpc.JSON(pa.list),
		api.RouteProjectCreate: rpc.WithBody(pa.create),
		api.RouteProject:       rpc.JSON(pa.get),
		api.RouteProjectSet:    rpc.WithBody(pa.set),
		api.RouteProjectDelete: rpc.JSON(pa.remove),

		api.RouteProjectSuspend: rpc.WithBody(pa.suspend),
		api.RouteProjectResume:  rpc.JSON(pa.resume),
	}
}

func (pa *projectAPI) view(p *cluster.Project) api.Project {
	s := pa.Store.State()
	v := api.NewProject(p, s.Usage(p.Name), s.AddressesIn)
	if len(p.StorageQuotas) == 0 {
		return v
	}
	v.StorageQuotas = map[string]string{}
	v.StorageUsage = map[string]int64{}
	uses := s.StorageUsage(p.Name)
	for pool, quota := range p.StorageQuotas {
		v.StorageQuotas[pool] = setting.ExactSize(quota)
		v.StorageUsage[pool] = uses[pool].Bytes
	}
	return v
}

// detail is view with the notes, which take a walk over all containers.
func (pa *projectAPI) detail(p *cluster.Project) api.Project {
	v := pa.view(p)
	for _, c := range containersOf(pa.Store.State(), p) {
		if keys := p.Exceeded(c.Limits); len(keys) > 0 && !c.InTrash() {
			v.Notes = append(v.Notes,
				c.Ref()+" is above the maximum of "+strings.ReplaceAll(strings.Join(keys, ", "), "_", "-"))
		}
	}
	return v
}

func (pa *projectAPI) list(r *http.Request) (any, error) {
	return api.ConvertAll(seen(r, pa.Store.State().Projects(), func(p *cluster.Project) string { return p.Name }),
		pa.view), nil
}

// find returns the project in the path. A project's user finds only their own.
func (pa *projectAPI) find(r *http.Request) (*cluster.Project, error) {
	name := r.PathValue("name")
	caller := rpc.CallerOf(r.Context())
	visible := !caller.Confined || caller.Sees(name)
	if p := pa.Store.State().Project(name); p != nil && visible {
		return p, nil
	}
	return nil, cluster.ErrNoProject(name)
}

func (pa *projectAPI) get(r *http.Request) (any, error) { return toWire(pa.detail)(pa.find(r)) }

func (pa *projectAPI) create(r *http.Request, req api.ProjectRequest) (any, error) {
	p, err := newProject(pa.Store.State(), req, pa.Store.Date())
	if err != nil {
		return nil, err
	}
	return toWire(pa.view)(store.CommitAs[*cluster.Project](r.Context(), pa.Store, state.AddProject{Project: p}))
}

// newProject returns the record for a request.
func newProject(s *state.State, req api.ProjectRequest, now time.Time) (p cluster.Project, err error) {
	if _, err := req.WithSizes(cluster.Quota{}); err != nil { // a new project has no quota to add to
		return p, err
	}
	p = cluster.Project{Name: req.Name, Quota: req.Change().Over(cluster.Quota{}), Created: now}
	if req.Ports != nil {
		p.Ports = *req.Ports
	}
	if req.Backups != nil {
		p.Backups = *req.Backups
	}
	p.Nesting = req.Nesting != nil && *req.Nesting
	if p.ProjectRules, err = changeRules(s, &p, req.QuotaRequest); err != nil {
		return p, err
	}
	return p, nil
}

func (pa *projectAPI) set(r *http.Request, req api.QuotaRequest) (any, error) {
	unlock, err := pa.locks.LockContext(r.Context(), r.PathValue("name"))
	if err != nil {
		return nil, err
	}
	defer unlock()
	p, err := pa.find(r)
	if err != nil {
		return nil, err
	}
	set, err := changeProject(pa.Store.State(), p, req)
	if err != nil {
		return nil, err
	}
	return toWire(pa.detail)(store.CommitAs[*cluster.Project](r.Context(), pa.Store, set))
}

// changeProject returns the command for a request.
func changeProject(s *state.State, p *cluster.Project, req api.QuotaRequest) (state.SetQuota, error) {
	req, err := req.WithSizes(p.Quota)
	if err != nil {
		return state.SetQuota{}, err
	}
	rules, err := changeRules(s, p, req)
	return state.SetQuota{
		Project: cluster.ProjectName(p.Name), Change: req.Change(), Ports: req.Ports, Backups: req.Backups,
		Nesting: req.Nesting, Rules: &rules,
	}, err
}

func (pa *projectAPI) remove(r *http.Request) (any, error) {
	return pa.Store.Commit(r.Context(), state.DropProject{Name: r.PathValue("name")})
}

// requireProject returns a handler that refuses a request that selects an unknown project, so that a typing mistake
// does not look like an empty project. Usage records outlive their project, so their handlers check it themselves.
func (pa *projectAPI) requireProject(next http.HandlerFunc) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		name := rpc.CallerOf(r.Context()).Project
		if pa.Store.State().Project(name) == nil && !api.Route(r.Pattern).Has(api.AnyProject) {
			rpc.Respond(w, nil, cluster.ErrNoProject(name))
			return
		}
		next(w, r)
	}
}

// announceProject returns a handler that names the selected project in the response.
func announceProject(next http.HandlerFunc) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		if name := rpc.CallerOf(r.Context()).Project; name != "" && r.Header.Get(rpc.HeaderAgent) == "" {
			w.Header().Set(api.HeaderProject, name)
		}
		next(w, r)
	}
}

// seen removes the items of projects that the request does not cover.
func seen[T any](r *http.Request, items []T, project func(T) string) []T {
	caller := rpc.CallerOf(r.Context())
	return slices.DeleteFunc(items, func(item T) bool { return !caller.Sees(project(item)) })
}

// usable removes the templates or networks that the request does not cover. Every project uses those of the default
// one.
func usable[T any](r *http.Request, items []T, project func(T) string) []T {
	caller := rpc.CallerOf(r.Context())
	return slices.DeleteFunc(items, func(item T) bool { return !caller.Uses(project(item)) })
}

// keyOf returns the qualified name of the object {name} that a request changes. what is its kind, such as "volume".
func keyOf(r *http.Request, what string) (string, error) {
	return rpc.CallerOf(r.Context()).Key(what, r.PathValue("name"))
}

// seenContainers returns the containers that the request covers, including the trash.
func seenContainers(r *http.Request, s *state.State) []*cluster.Container {
	return seen(r, s.Containers(), func(c *cluster.Container) string { return c.Project })
}
