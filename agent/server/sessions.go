package server

import (
	"cmp"
	"net/http"
	"sync"

	"golang.org/x/time/rate"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/agent/rpc"
	"github.com/vzcluster/vzcluster/agent/server/auth"
	"github.com/vzcluster/vzcluster/agent/store"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/cluster/state"
)

// Even a viewer writes to the raft log with each login link, so the leader limits their rate for each user.
const linksPerSecond, linkBurst = 1, 30

// headerDashboard tells the leader the origin under which the caller reaches the dashboard.
const headerDashboard = "X-Vz-Dashboard"

// sessionAPI serves the routes of login links and sessions.
type sessionAPI struct {
	host   string
	origin string // see Services.DashboardURL
	store  *store.Store
	rates  sync.Map // of *rate.Limiter, by user
}

func (sa *sessionAPI) handlers() rpc.Handlers {
	return rpc.Handlers{
		api.RouteLoginLinkCreate: rpc.WithBody(sa.handleLink),
		api.RouteSessionCreate:   rpc.WithBody(sa.handleOpen),
		api.RouteSessionEnd:      rpc.JSON(sa.handleEnd),
	}
}

// withOrigin sets headerDashboard on the host that receives a request. A remote caller has shown an address that works.
func (sa *sessionAPI) withOrigin(next http.HandlerFunc) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		switch h := sa.store.State().Host(sa.host); {
		case auth.Forwarded(r.Context()):
		case r.TLS != nil:
			r.Header.Set(headerDashboard, "https://"+r.Host)
		case sa.origin != "" || h == nil:
			r.Header.Set(headerDashboard, sa.origin)
		default:
			r.Header.Set(headerDashboard, "https://"+h.Address)
		}
		next(w, r)
	}
}

func (sa *sessionAPI) handleLink(r *http.Request, req api.LoginLinkRequest) (any, error) {
	user := rpc.CallerOf(r.Context()).User
	if limiter, _ := sa.rates.LoadOrStore(user,
		rate.NewLimiter(linksPerSecond, linkBurst)); !limiter.(*rate.Limiter).Allow() {
		return nil, api.Errorf(api.CodeRateLimited, "wait, and try again",
			"user %s has created too many login links", user)
	}
	code, add, err := auth.NewLoginLink(r.Context(), req.User, cmp.Or(r.Header.Get(rpc.HeaderOrigin), sa.host),
		sa.store.Date())
	if err != nil {
		return nil, err
	}
	if err := sa.store.CheckUsable(add.Link.Expires); err != nil {
		return nil, err
	}
	link, err := store.CommitAs[*cluster.APIToken](r.Context(), sa.store, add)
	if err != nil {
		return nil, err
	}
	return api.LoginLink{Code: code, URL: api.LoginURL(r.Header.Get(headerDashboard), code), Expires: link.Expires}, nil
}

func (sa *sessionAPI) handleOpen(r *http.Request, req api.SessionRequest) (any, error) {
	token, open, err := auth.OpenSession(sa.store.State(), req.Code, sa.store.CredentialTime().UTC())
	if err != nil {
		return nil, err
	}
	session, err := store.CommitAs[*cluster.APIToken](r.Context(), sa.store, open)
	if err != nil {
		return nil, err
	}
	return api.Session{Token: token, User: session.User, Expires: session.Expires}, nil
}

func (sa *sessionAPI) handleEnd(r *http.Request) (any, error) {
	if id := auth.SessionID(r.Context()); id != "" {
		return sa.store.Commit(r.Context(), state.RevokeAPIToken{ID: id})
	}
	return nil, nil
}
