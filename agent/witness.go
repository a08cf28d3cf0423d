package agent

import (
	"errors"
	"fmt"
	"io/fs"
	"net/http"
	"net/http/httputil"
	"os"
	"path/filepath"
	"strings"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/agent/config"
	"github.com/vzcluster/vzcluster/agent/ownership"
	"github.com/vzcluster/vzcluster/agent/peer"
	"github.com/vzcluster/vzcluster/agent/rpc"
	"github.com/vzcluster/vzcluster/agent/store"
	"github.com/vzcluster/vzcluster/cluster/trust"
	"github.com/vzcluster/vzcluster/runtime/sys/atomicfile"
)

// witnessPath returns the file that marks the identity next to it as that of a witness. The role is also in the
// replicated state, but the agent must know it before it opens the runtime.
func witnessPath(cfg config.Config) string { return filepath.Join(cfg.DataDir, identityDir, "witness") }

// IsWitness reports whether the host with this configuration is a member of a cluster as a witness.
func IsWitness(cfg config.Config) bool {
	_, left := os.Stat(filepath.Join(cfg.DataDir, leaveMarkerFile))
	return markedAsWitness(cfg) && IsMember(cfg) && errors.Is(left, fs.ErrNotExist)
}

func markedAsWitness(cfg config.Config) bool {
	_, err := os.Stat(witnessPath(cfg))
	return err == nil
}

// IsMember reports whether the host with this configuration has the identity of a cluster's member.
func IsMember(cfg config.Config) bool {
	_, err := trust.LoadIdentity(filepath.Join(cfg.DataDir, identityDir))
	return !errors.Is(err, fs.ErrNotExist)
}

// prepareRuntime prepares this host for containers, unless it is a witness. A host without a cluster survives a
// failure, because it may be about to become a witness.
func (a *Agent) prepareRuntime() error {
	if IsWitness(a.cfg) {
		return nil
	}
	err := a.deps.NoRuntime
	if err == nil {
		err = a.deps.Runtime.Setup(a.ctx)
	}
	if err != nil && IsMember(a.cfg) && !markedAsWitness(a.cfg) {
		return fmt.Errorf("failed to prepare this host for containers: %w", err)
	}
	a.deps.NoRuntime = err
	if err != nil {
		a.log.Error("failed to prepare this host for containers; it can only join a cluster as a witness", "error", err)
	}
	return nil
}

func (a *Agent) checkRuntime() error {
	if a.deps.NoRuntime != nil {
		return api.Errorf(api.CodeFailed,
			"see 'vzcluster doctor' and restart the agent, or use 'vzcluster join --witness'",
			"this host cannot run containers: %v", a.deps.NoRuntime)
	}
	return nil
}

// chooseRole checks that this host can have a role, and records it for the identity that is saved next.
func (a *Agent) chooseRole(witness bool) error {
	if !witness {
		if err := a.checkRuntime(); err != nil {
			return err
		}
		return os.RemoveAll(witnessPath(a.cfg))
	}
	// Nothing would stop or list them.
	if ids, _ := (ownership.Store{Dir: a.cfg.ContainersDir()}).Containers(); len(ids) > 0 {
		return api.Errorf(api.CodeConflict, "join without --witness to recover them as orphans",
			"this host cannot be a witness: %s holds the data of containers", a.cfg.ContainersDir())
	}
	if err := os.MkdirAll(a.identityDir(), 0o700); err != nil {
		return fmt.Errorf("failed to record that this host is a witness: %w", err)
	}
	return atomicfile.WriteFile(witnessPath(a.cfg), nil, 0o600)
}

// witnessAPI answers, on a witness, the requests that the worker side serves on other hosts.
type witnessAPI struct {
	Host  string
	Store *store.Store
	Peers *peer.Client
}

// Handlers returns a handler for every route of a member. The handlers of other components replace them.
func (wa *witnessAPI) Handlers() rpc.Handlers {
	none := rpc.JSON(func(*http.Request) (any, error) { return []struct{}{}, nil })
	refuse := rpc.JSON(func(*http.Request) (any, error) {
		return nil, api.Errorf(api.CodeRefused, "use another host", "%s is a witness and runs no containers", wa.Host)
	})
	handlers := rpc.Handlers{}
	for _, info := range api.Routes() {
		switch {
		case info.ServedBy != api.ByMember:
		case info.Route.Method() == http.MethodGet && !strings.Contains(info.Route.Path(), "{"): // a list
			handlers[info.Route] = none
		default:
			handlers[info.Route] = refuse
		}
	}
	handlers[api.RoutePeerTemplateGC] = none
	handlers[api.RouteTemplatePut] = wa.forwardUpload
	handlers[api.RouteTemplateBuild] = wa.forwardUpload
	handlers[api.RouteRecipes] = wa.forwardUpload
	return handlers
}

// forwardUpload passes the upload or the build of a template to a host that stores templates.
func (wa *witnessAPI) forwardUpload(w http.ResponseWriter, r *http.Request) {
	for _, h := range wa.Store.State().Hosts() {
		if h.Witness || !h.State.Awake() || wa.Peers.Down(r.Context(), h.Name) {
			continue
		}
		proxy := &httputil.ReverseProxy{
			Rewrite: func(p *httputil.ProxyRequest) {
				p.Out.URL.Scheme = "https"
				p.Out.URL.Host = h.Name
				p.Out.Host = h.Name
			},
			Transport: wa.Peers.Transport,
			ErrorHandler: func(w http.ResponseWriter, _ *http.Request, err error) {
				rpc.Respond(w, nil, fmt.Errorf("failed to pass the template on to %s: %w", h.Name, err))
			},
		}
		proxy.ServeHTTP(w, r)
		return
	}
	rpc.Respond(w, nil, api.Errorf(api.CodeConflict, "see 'vzcluster host ls'",
		"%s is a witness, and no host that stores templates is up", wa.Host))
}
