package server

import (
	"errors"
	"net/http"
	"slices"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/agent/leader/containers"
	"github.com/vzcluster/vzcluster/agent/peer"
	"github.com/vzcluster/vzcluster/agent/rpc"
	"github.com/vzcluster/vzcluster/agent/store"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/cluster/state"
	"github.com/vzcluster/vzcluster/runtime/sys/wait"
)

// resourceAPI serves the routes of templates, volumes and networks.
type resourceAPI struct {
	Store      *store.Store
	Peers      *peer.Client
	Containers *containers.Controller

	locks wait.Locks[string] // by name; a change that reads a volume must not undo a concurrent one
}

func (ra *resourceAPI) handlers() rpc.Handlers {
	return rpc.Handlers{
		api.RouteTemplates:      rpc.JSON(ra.handleTemplates),
		api.RouteTemplate:       rpc.JSON(ra.handleTemplate),
		api.RouteTemplateOf:     rpc.JSON(ra.handleTemplateOf),
		api.RouteTemplateDelete: rpc.JSON(ra.handleTemplateDelete),
		api.RouteTemplateGC:     rpc.WithBody(ra.handleTemplateGC),
		api.RouteVolumes:        rpc.JSON(ra.handleVolumes),
		api.RouteVolumeCreate:   rpc.WithBody(ra.handleVolumeCreate),
		api.RouteVolumeResize:   rpc.WithBody(ra.handleVolumeResize),
		api.RouteVolumeRelease:  rpc.JSON(ra.handleVolumeRelease),
		api.RouteVolumeDelete:   rpc.JSON(ra.handleVolumeDelete),
		api.RouteNetworks:       rpc.JSON(ra.handleNetworks),
		api.RouteNetworkCreate:  rpc.WithBody(ra.handleNetworkCreate),
		api.RouteNetworkDelete:  rpc.JSON(ra.handleNetworkDelete),
		api.RouteNetworkAddPool: rpc.WithBody(ra.handleNetworkPool),

		api.RouteNetworkChangePool: rpc.WithBody(ra.handlePoolChange),
		api.RouteNetworkFloating:   rpc.WithBody(ra.handleNetworkFloating),
	}
}

func (ra *resourceAPI) handleTemplates(r *http.Request) (any, error) {
	offered := slices.DeleteFunc(ra.Store.State().Templates(),
		func(t *cluster.Template) bool { return cluster.IsImported(t.Name) })
	return api.ConvertAll(usable(r, offered, func(t *cluster.Template) string { return t.Project }),
		api.NewTemplate), nil
}

func (ra *resourceAPI) handleTemplate(r *http.Request) (any, error) {
	caller := rpc.CallerOf(r.Context())
	project, name := cluster.SplitName(r.PathValue("name"), caller.Project)
	t := ra.Store.State().TemplateFor(project, name)
	if t == nil || !caller.Uses(project) {
		return nil, rpc.NotFound("template", r.PathValue("name"), "vzcluster template ls")
	}
	return api.NewTemplate(t), nil
}

func (ra *resourceAPI) handleTemplateOf(r *http.Request) (any, error) {
	c, err := ra.Store.Find(r.Context(), r.PathValue("ct"))
	if err != nil {
		return nil, err
	}
	t := ra.Store.State().TemplateOf(c, c.Digest)
	if t == nil {
		return nil, cluster.ErrNoTemplate(c.Template)
	}
	return api.NewTemplate(t), nil
}

func (ra *resourceAPI) handleTemplateDelete(r *http.Request) (any, error) {
	key, err := keyOf(r, "template")
	if err != nil {
		return nil, err
	}
	return ra.Store.Commit(r.Context(), state.DropTemplate{Name: key})
}

// handleTemplateGC deletes unused template copies. It calls the hosts sequentially, so that the last copy of a template
// is kept.
func (ra *resourceAPI) handleTemplateGC(r *http.Request, req api.CollectRequest) (any, error) {
	if req.OlderMS < 0 {
		return nil, api.Errorf(api.CodeUsage, "", "the minimum unused time must not be negative")
	}
	out := api.CollectResult{Copies: []api.TemplateCopy{}}
	for _, h := range ra.Store.State().Hosts() {
		var copies []api.TemplateCopy
		err := errors.New("the host is down")
		if ra.Peers.Alive(h.Name) {
			err = ra.Peers.Call(r.Context(), h.Name, api.RoutePeerTemplateGC, req, &copies)
		}
		if err != nil {
			out.Failed = append(out.Failed, api.HostFailure{Host: h.Name, Error: err.Error()})
		}
		out.Copies = append(out.Copies, copies...)
	}
	if req.DryRun {
		ra.keepLast(out.Copies)
	}
	return out, nil
}

// keepLast marks the last copy of each template as kept. In a dry run, hosts do not see each other's deletions.
func (ra *resourceAPI) keepLast(copies []api.TemplateCopy) {
	deleted := map[string]int{}
	for i, c := range copies {
		t := ra.Store.State().TemplateByDigest(c.Digest)
		if c.Kept != "" || t == nil {
			continue
		}
		deleted[c.Digest]++
		liveHosts := slices.DeleteFunc(slices.Clone(t.Hosts), func(h string) bool { return !ra.Peers.Alive(h) })
		if deleted[c.Digest] >= len(liveHosts) {
			copies[i].Kept = "the last copy of " + t.Name
		}
	}
}
