// Package server serves the agent's HTTP API. It routes requests through package auth by the table in package api,
// forwards them to the leader or to a container's host, and converts records to wire types. Decisions belong to the
// packages below leader and worker.
//
// The one rule for callers: every route of the table needs a handler, and no handler checks access itself.
package server

import (
	"cmp"
	"fmt"
	"io"
	"log/slog"
	"maps"
	"net/http"
	"sync/atomic"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/agent/config"
	"github.com/vzcluster/vzcluster/agent/leader/backup"
	"github.com/vzcluster/vzcluster/agent/leader/clones"
	"github.com/vzcluster/vzcluster/agent/leader/containers"
	"github.com/vzcluster/vzcluster/agent/leader/failover"
	"github.com/vzcluster/vzcluster/agent/leader/migrations"
	"github.com/vzcluster/vzcluster/agent/leader/placement"
	"github.com/vzcluster/vzcluster/agent/leader/plans"
	"github.com/vzcluster/vzcluster/agent/leader/power"
	"github.com/vzcluster/vzcluster/agent/leader/standbys"
	"github.com/vzcluster/vzcluster/agent/peer"
	"github.com/vzcluster/vzcluster/agent/rpc"
	"github.com/vzcluster/vzcluster/agent/server/account"
	"github.com/vzcluster/vzcluster/agent/server/auth"
	"github.com/vzcluster/vzcluster/agent/server/confine"
	"github.com/vzcluster/vzcluster/agent/server/dashboard"
	"github.com/vzcluster/vzcluster/agent/store"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/docs"
)

// Services holds what the public handlers call.
type Services struct {
	Host       string
	Store      *store.Store
	Peers      *peer.Client
	Placement  *placement.Service
	Planner    *plans.Planner
	Power      *power.Controller
	Migrations *migrations.Controller
	Containers *containers.Controller
	Clones     *clones.Maker
	Backups    *backup.Controller
	Failovers  *failover.Controller
	Fenced     func(id int) bool // reports whether the lease of a container has expired on this host
	Standbys   *standbys.Assigner
	Timing     config.Timing
	Log        *slog.Logger
	Version    string
	Epoch      cluster.Epoch
	Problem    func() string // see api.Status
	Audit      auth.Observer // sees every request with its caller; may be nil
	// DashboardURL starts the login links that are requested on the socket. Empty means the host's address.
	DashboardURL string
	// Observe returns the state and detail of a container of this host, which the host may be unable to report.
	Observe func(*cluster.Container) (cluster.ContainerState, string)
}

// Server is the HTTP handler of an agent, for both its socket and its port.
type Server struct {
	mux        http.ServeMux
	guard      auth.Middleware
	standalone rpc.Handlers
	refusal    error                     // of the other routes, until Attach
	member     atomic.Pointer[memberAPI] // nil until the host belongs to a cluster
}

// memberAPI is the part of the API that needs a cluster.
type memberAPI struct {
	views    *views
	handlers rpc.Handlers
}

// New returns a server for a host without a cluster. Standalone must serve the api.ByStandalone routes.
func New(standalone rpc.Handlers) *Server {
	s := &Server{standalone: standalone, refusal: rpc.ErrNoCluster()}
	for _, info := range api.Routes() {
		s.mux.HandleFunc(string(info.Route), s.guard.Wrap(info, func(w http.ResponseWriter, r *http.Request) {
			if err := cmp.Or(info.CheckQuery(r.URL.RawQuery), info.CheckNoBody(r.ContentLength)); err != nil {
				rpc.Respond(w, nil, rpc.ExplainUnknown(r, err))
				return
			}
			s.handler(info.Route)(w, r)
		}))
	}
	for pattern, handler := range dashboard.Handlers() {
		s.mux.HandleFunc(pattern, s.guard.Wrap(api.RouteInfo{Access: api.Public}, handler))
	}
	s.mux.HandleFunc("/", s.guard.Wrap(api.RouteInfo{Access: api.ProjectViewer}, rpc.NoRoute(&s.mux)))
	return s
}

// ServeHTTP implements http.Handler.
func (s *Server) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	s.mux.ServeHTTP(w, rpc.WithExplainer(r, s.explainUnknown))
}

func (s *Server) handler(route api.Route) http.HandlerFunc {
	if m := s.member.Load(); m != nil {
		return m.handlers[route]
	}
	if h := s.standalone[route]; h != nil {
		return h
	}
	return rpc.JSON(func(*http.Request) (any, error) { return nil, s.refusal })
}

// Restrict makes the server answer only the routes of handlers, and all others with refusal. Call it instead of Attach,
// before the first request.
func (s *Server) Restrict(handlers rpc.Handlers, refusal error) {
	s.standalone = handlers
	s.refusal = refusal
}

// Attach starts to serve the routes that need a cluster. Host lists the handlers of the other packages. Attach fails,
// and changes nothing, if a route has no handler.
func (s *Server) Attach(svc Services, host ...rpc.Handlers) error {
	vw := &views{svc}
	fw := &forwarder{svc.Host, svc.Store, svc.Peers, svc.Timing, svc.Log}
	projects := &projectAPI{Store: svc.Store, Containers: svc.Containers}
	sessions := &sessionAPI{host: svc.Host, origin: svc.DashboardURL, store: svc.Store}
	all := maps.Clone(s.standalone)
	for _, handlers := range append(host,
		(&containerAPI{svc, vw}).handlers(), (&hostAPI{Services: svc, views: vw}).handlers(),
		(&operationAPI{svc}).handlers(), projects.handlers(),
		(&resourceAPI{Store: svc.Store, Peers: svc.Peers, Containers: svc.Containers}).handlers(),
		(&orphanAPI{Store: svc.Store, Peers: svc.Peers}).handlers(), recordAPI{svc.Store.State}.handlers(),
		backupAPI{svc.Backups}.handlers(), (&userAPI{svc.Store}).handlers(), sessions.handlers(),
		account.Handlers(svc.Store, svc.Log),
		(&certificateAPI{svc.Store, svc.Peers}).handlers(), scheduleAPI{svc.Store}.handlers(),
		reachAPI{svc}.handlers(), (&storageAPI{Services: svc}).handlers(),
	) {
		maps.Copy(all, handlers)
	}
	all[api.RouteStatus] = rpc.JSON(func(r *http.Request) (any, error) { return vw.status(r), nil })
	for route, handler := range all {
		if route.Has(api.Idempotent) { // inside confine.Wrap, which must also filter a repeated answer
			handler = (&retries{svc, vw}).wrap(handler)
		}
		all[route] = confine.Wrap(route, svc.Store.State, handler)
	}
	all[api.RouteOpenAPI] = serveOpenAPI
	maps.Copy(all, fw.ownerHandlers(all))
	all[api.RouteStatus] = fw.onLeader(all[api.RouteStatus])
	for _, info := range api.Routes() {
		if all[info.Route] == nil {
			return fmt.Errorf("route %s has no handler", info.Route)
		}
		if info.ServedBy == api.ByLeader {
			all[info.Route] = fw.onLeader(projects.requireProject(all[info.Route]))
		}
		all[info.Route] = announceProject(all[info.Route])
	}
	all[api.RouteLoginLinkCreate] = sessions.withOrigin(all[api.RouteLoginLinkCreate])
	all[api.RouteSessionCreate] = s.guard.LimitGuesses(svc.Store.State, all[api.RouteSessionCreate])
	s.member.Store(&memberAPI{vw, all})
	s.guard.Attach(svc.Store, svc.Timing.Quorum, svc.Audit)
	return nil
}

// Status returns the cluster as this host sees it. Call it only after Attach.
func (s *Server) Status(r *http.Request) api.Status { return s.member.Load().views.status(r) }

// toWire returns a function that converts a record to its wire type, unless there is an error.
func toWire[R, T any](convert func(*R) T) func(*R, error) (any, error) {
	return func(record *R, err error) (any, error) {
		if err != nil {
			return nil, err
		}
		return convert(record), nil
	}
}

func serveOpenAPI(w http.ResponseWriter, _ *http.Request) {
	w.Header().Set("Content-Type", string(api.MediaJSON))
	_, _ = io.WriteString(w, docs.OpenAPI) // fails only if the client has disconnected
}
