package account

import (
	"cmp"
	"context"
	"log/slog"
	"net/http"
	"net/url"
	"sync/atomic"
	"time"

	"golang.org/x/oauth2"
	"golang.org/x/sync/semaphore"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/agent/rpc"
	"github.com/vzcluster/vzcluster/agent/server/auth"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/cluster/state"
)

const (
	// providerTimeout limits all calls of the identity provider for one request.
	providerTimeout = 10 * time.Second
	// maxProviderCalls is less than the number of strangers' requests that a host handles at once, so that a provider
	// that hangs does not block logins with a password.
	maxProviderCalls = 4
	// rediscoverAfter is how long the provider's configuration document is kept.
	rediscoverAfter = time.Hour
)

// openID serves the routes of the identity provider.
type openID struct {
	store  Store
	limits *limiter
	log    *slog.Logger
	calls  *semaphore.Weighted
	cached atomic.Pointer[provider]
}

func newOpenID(store Store, limits *limiter, log *slog.Logger) *openID {
	return &openID{store: store, limits: limits, log: log, calls: semaphore.NewWeighted(maxProviderCalls)}
}

func (o *openID) handleMethods(*http.Request) (any, error) {
	var methods api.LoginMethods
	if p := o.store.State().OIDC(); p != nil {
		if u, err := url.Parse(p.Issuer); err == nil {
			methods.OIDC = cmp.Or(p.Title, u.Hostname())
		}
	}
	return methods, nil
}

// withProvider calls use for a stranger's request, within the limits. Only the log gets the cause of a failure.
func (o *openID) withProvider(r *http.Request, redirect string, use func(context.Context, *provider) error) error {
	settings := o.store.State().OIDC()
	if settings == nil {
		return cluster.ErrNoOIDC()
	}
	// The provider compares the address with those that are registered there.
	if !validRedirect(redirect) {
		return api.Errorf(api.CodeUsage, "use https://HOST:PORT/ or http://127.0.0.1:PORT/", "invalid redirect URI")
	}
	from := network(rpc.CallerOf(r.Context()).Address)
	if err := o.limits.take(bucket{addressLogins, from}, bucket{allLogins, "oidc"}); err != nil {
		return err
	}
	if !o.calls.TryAcquire(1) {
		return api.Errorf(api.CodeRateLimited, "try again", "too many logins wait for the identity provider")
	}
	defer o.calls.Release(1)
	ctx, cancel := context.WithTimeout(r.Context(), providerTimeout)
	defer cancel()
	var err error
	p := o.cached.Load()
	if p == nil || p.OIDCProvider != settings || time.Since(p.discovered) > rediscoverAfter {
		p, err = discover(ctx, settings)
		o.cached.Store(p)
	}
	if err == nil {
		err = use(ctx, p)
	}
	if err != nil {
		o.log.Warn("failed to log in through the identity provider", "address", from,
			"error", err.Error()[:min(len(err.Error()), 300)])
		return api.Errorf(api.CodeDenied, "try again; an administrator finds the cause in the log of the leader",
			"the login through the identity provider failed")
	}
	return nil
}

// validRedirect reports whether a redirect URI is the root of an HTTPS server, or of an HTTP server on 127.0.0.1.
func validRedirect(redirect string) bool {
	u, err := url.Parse(redirect)
	if err != nil || redirect != u.Scheme+"://"+u.Host+"/" {
		return false
	}
	loopback := u.Scheme == "http" && u.Hostname() == "127.0.0.1"
	return u.Scheme == "https" || loopback
}

func (o *openID) handleStart(r *http.Request, req api.OIDCStartRequest) (any, error) {
	start := api.OIDCStart{Verifier: oauth2.GenerateVerifier()}
	err := o.withProvider(r, req.RedirectURI, func(_ context.Context, p *provider) error {
		start.URL = p.loginURL(req.RedirectURI, start.Verifier)
		start.State = stateOf(start.Verifier)
		return nil
	})
	return start, err
}

func (o *openID) handleLogin(r *http.Request, req api.OIDCLogin) (any, error) {
	if req.Verifier == "" || !equal(req.State, stateOf(req.Verifier)) {
		return nil, api.Errorf(api.CodeDenied, "log in again",
			"the answer of the identity provider belongs to another login")
	}
	var who person
	var identity cluster.OIDCIdentity
	err := o.withProvider(r, req.RedirectURI, func(ctx context.Context, p *provider) (err error) {
		who, err = p.redeem(ctx, req.RedirectURI, req.Verifier, req.Code)
		identity = cluster.OIDCIdentity{Issuer: p.Issuer, Subject: who.subject}
		for _, m := range p.Match(who.groups) {
			identity.Groups = append(identity.Groups, m.Group)
		}
		return err
	})
	if err != nil {
		return nil, err
	}
	if len(identity.Groups) == 0 {
		if u := o.store.State().OIDCUser(identity.Issuer, identity.Subject); u != nil { // its API tokens must end too
			if _, err := o.store.Commit(r.Context(), state.DropUser{Name: u.Name}); err != nil {
				return nil, err
			}
		}
		return nil, api.Errorf(api.CodeDenied, "ask an administrator to map one of them",
			"the identity provider lists %d groups for %s, and none has a role in this cluster", len(who.groups),
			who.name)
	}
	token, record := auth.NewToken("", o.store.Date(), auth.SessionLifetime)
	return openSession(r.Context(), o.store, token,
		state.LogInWithOIDC{Identity: identity, Name: who.name, Session: record})
}

func (o *openID) handleGet(*http.Request) (any, error) {
	if p := o.store.State().OIDC(); p != nil {
		return api.NewOIDC(p), nil
	}
	return nil, cluster.ErrNoOIDC()
}

// change commits a command whose result is the identity provider.
func (o *openID) change(r *http.Request, c state.Command) (any, error) {
	result, err := o.store.Commit(r.Context(), c)
	if err != nil {
		return nil, err
	}
	return api.NewOIDC(result.(*cluster.OIDCProvider)), nil
}

func (o *openID) handleSet(r *http.Request, req api.OIDCRequest) (any, error) {
	if _, err := discover(r.Context(), &cluster.OIDCProvider{OIDCClient: req.OIDCClient}); err != nil {
		return nil, api.Errorf(api.CodeUsage, "check the issuer's URL and its CA, and that the hosts can reach it",
			"cannot use the identity provider %q: %.300v", req.Issuer, err)
	}
	return o.change(r, state.SetOIDC{Client: req.OIDCClient, Secret: req.Secret})
}

func (o *openID) handleDelete(r *http.Request) (any, error) {
	return commit(r, o.store, state.DropOIDC{})
}

func (o *openID) handleMap(r *http.Request, req api.GroupRequest) (any, error) {
	return o.change(r, state.MapGroup{Mapping: cluster.GroupMapping{
		Group: r.PathValue("name"), Role: req.Role, Project: cmp.Or(req.Project, rpc.CallerOf(r.Context()).Project),
	}})
}

func (o *openID) handleUnmap(r *http.Request) (any, error) {
	return commit(r, o.store, state.MapGroup{Mapping: cluster.GroupMapping{Group: r.PathValue("name")}, Delete: true})
}
