// Package account exchanges passwords and the answers of an OpenID Connect provider for sessions, and lets users manage
// their own password, TOTP and API tokens. A session is an API token, which package auth checks like any other.
//
// The one rule for callers: serve these routes on the leader, whose memory holds the limits for the whole cluster.
package account

import (
	"cmp"
	"context"
	"log/slog"
	"net/http"
	"slices"
	"time"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/agent/rpc"
	"github.com/vzcluster/vzcluster/agent/server/auth"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/cluster/state"
)

// Store is the part of the store that this package needs.
type Store interface {
	Date() time.Time
	CheckUsable(expires time.Time) error
	State() *state.State
	Commit(ctx context.Context, c state.Command) (any, error)
}

// Handlers returns the handlers of the routes of logins, accounts and the identity provider.
func Handlers(store Store, log *slog.Logger) rpc.Handlers {
	l := &limiter{}
	p := newPasswords(store, l)
	o := newOpenID(store, l, log)
	t := ownTokens{store, l}
	return rpc.Handlers{
		api.RouteAccount:            rpc.JSON(t.handleAccount),
		api.RouteAccountTokenCreate: rpc.WithBody(t.handleCreate),
		api.RouteAccountTokenRevoke: rpc.JSON(t.handleRevoke),

		api.RoutePasswordLogin:      rpc.WithBody(p.handleLogin),
		api.RouteAccountPassword:    rpc.WithBody(p.handleChange),
		api.RouteAccountTOTPSeed:    rpc.JSON(p.handleSeed),
		api.RouteAccountTOTP:        rpc.WithBody(p.handleTOTP),
		api.RouteUserCreate:         rpc.WithBody(p.handleCreateUser),
		api.RouteUserPassword:       rpc.WithBody(p.handleSet),
		api.RouteUserPasswordDelete: rpc.JSON(p.handleRemove),
		api.RouteUserTOTPDelete:     rpc.JSON(p.handleRemoveTOTP),

		api.RouteLoginMethods:    rpc.JSON(o.handleMethods),
		api.RouteOIDCStart:       rpc.WithBody(o.handleStart),
		api.RouteOIDCLogin:       rpc.WithBody(o.handleLogin),
		api.RouteOIDC:            rpc.JSON(o.handleGet),
		api.RouteOIDCSet:         rpc.WithBody(o.handleSet),
		api.RouteOIDCDelete:      rpc.JSON(o.handleDelete),
		api.RouteOIDCGroupSet:    rpc.WithBody(o.handleMap),
		api.RouteOIDCGroupDelete: rpc.JSON(o.handleUnmap),
	}
}

// ownCredential returns the caller's API token and user. It does not go by the caller's name, because a Unix user can
// have the name of a user of the cluster.
func ownCredential(r *http.Request, s *state.State) (cluster.Credential, error) {
	id := auth.Identity(r.Context())
	c := s.Credential(id.TokenID)
	if c.Token.ID == "" || c.Token.Login.Local {
		return c, api.Errorf(api.CodeUsage, "log in as a user with 'vzcluster login', or see 'vzcluster user --help'",
			"%s is no user of the cluster, and has no password or API tokens", id.User)
	}
	return c, nil
}

// openSession commits a login, and returns its session.
func openSession(ctx context.Context, store Store, token string, login state.Command) (api.Session, error) {
	if err := store.CheckUsable(store.Date().Add(auth.SessionLifetime)); err != nil {
		return api.Session{}, err
	}
	result, err := store.Commit(ctx, login)
	if err != nil {
		return api.Session{}, err
	}
	t := result.(*cluster.APIToken)
	return api.Session{Token: token, User: t.User, Expires: t.Expires}, nil
}

// commit drops the result of a command, because a stored user holds secrets.
func commit(r *http.Request, store Store, c state.Command) (any, error) {
	_, err := store.Commit(r.Context(), c)
	return nil, err
}

// ownTokens serves the routes with which users see and manage their own API tokens.
type ownTokens struct {
	store  Store
	limits *limiter
}

func (o ownTokens) handleAccount(r *http.Request) (any, error) {
	s := o.store.State()
	c, err := ownCredential(r, s)
	if err != nil {
		id := auth.Identity(r.Context())
		return api.Account{User: api.User{Name: id.User, Role: id.Role}, Local: true, Tokens: []api.APIToken{}}, nil
	}
	now := o.store.Date()
	tokens := slices.DeleteFunc(s.APITokens(c.User.Name), func(t *cluster.APIToken) bool {
		return t.Login.Local || !s.Credential(t.ID).Token.Expires.After(now)
	})
	return api.Account{
		User: api.NewUser(s.User(c.User.Name)), Tokens: api.ConvertAll(tokens, api.NewAPIToken),
		TokenLimit: c.TokenLimit(now),
	}, nil
}

func (o ownTokens) handleCreate(r *http.Request, req api.APITokenRequest) (any, error) {
	c, err := ownCredential(r, o.store.State())
	if err != nil {
		return nil, err
	}
	if err := o.limits.take(bucket{userChanges, c.User.Name}); err != nil {
		return nil, err
	}
	now := o.store.Date()
	text, record := auth.NewToken(c.User.Name, now,
		cmp.Or(time.Duration(req.TTL), min(api.DefaultAPITokenTTL, c.TokenLimit(now).Sub(now))))
	if err := o.store.CheckUsable(record.Expires); err != nil {
		return nil, err
	}
	if _, err := o.store.Commit(r.Context(), state.AddOwnToken{Token: record, Creator: c.Token.ID}); err != nil {
		return nil, err
	}
	token := api.NewAPIToken(&record)
	token.Token = text
	return token, nil
}

func (o ownTokens) handleRevoke(r *http.Request) (any, error) {
	s := o.store.State()
	id := r.PathValue("id")
	c, err := ownCredential(r, s)
	if err != nil {
		return nil, err
	}
	if t := s.Credential(id).Token; t.User != c.User.Name || t.Login.Local {
		return nil, rpc.NotFound("API token", id, "vzcluster account token ls")
	}
	return commit(r, o.store, state.RevokeAPIToken{ID: id})
}
