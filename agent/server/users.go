package server

import (
	"cmp"
	"net/http"
	"slices"
	"time"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/agent/rpc"
	"github.com/vzcluster/vzcluster/agent/server/auth"
	"github.com/vzcluster/vzcluster/agent/store"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/cluster/state"
)

// userAPI serves the routes of users and API tokens.
type userAPI struct{ store *store.Store }

func (ua *userAPI) handlers() rpc.Handlers {
	return rpc.Handlers{
		api.RouteWhoAmI: rpc.JSON(func(r *http.Request) (any, error) {
			return auth.Identity(r.Context()), nil
		}),
		api.RouteUsers:          rpc.JSON(ua.handleUsers),
		api.RouteUserSet:        rpc.WithBody(ua.handleSet),
		api.RouteUserDelete:     rpc.JSON(ua.handleDelete),
		api.RouteAPITokens:      rpc.JSON(ua.handleTokens),
		api.RouteAPITokenCreate: rpc.WithBody(ua.handleTokenCreate),
		api.RouteAPITokenRevoke: rpc.JSON(ua.handleTokenRevoke),
	}
}

func (ua *userAPI) handleUsers(r *http.Request) (any, error) {
	selected := rpc.CallerOf(r.Context()).Project
	users := slices.DeleteFunc(ua.store.State().Users(),
		func(u *cluster.User) bool { return selected != "" && u.Project != selected })
	return api.ConvertAll(users, api.NewUser), nil
}

func (ua *userAPI) handleSet(r *http.Request, req api.UserSetRequest) (any, error) {
	set := state.SetUser{Name: r.PathValue("name"), Role: req.Role, Project: req.Project}
	return toWire(api.NewUser)(store.CommitAs[*cluster.User](r.Context(), ua.store, set))
}

func (ua *userAPI) handleDelete(r *http.Request) (any, error) {
	return ua.store.Commit(r.Context(), state.DropUser{Name: r.PathValue("name")})
}

func (ua *userAPI) handleTokens(r *http.Request) (any, error) {
	s := ua.store.State()
	user := r.URL.Query().Get("user")
	if user != "" && s.User(user) == nil {
		return nil, rpc.NotFound("user", user, "vzcluster user ls")
	}
	ended := func(t *cluster.APIToken) bool {
		return t.HasCreator() && !s.Credential(t.ID).Token.Expires.After(ua.store.Date())
	}
	return api.ConvertAll(slices.DeleteFunc(s.APITokens(user), ended), api.NewAPIToken), nil
}

func (ua *userAPI) handleTokenCreate(r *http.Request, req api.APITokenRequest) (any, error) {
	text, record := auth.NewToken(r.PathValue("name"), ua.store.Date(),
		cmp.Or(time.Duration(req.TTL), api.DefaultAPITokenTTL))
	if err := ua.store.CheckUsable(record.Expires); err != nil {
		return nil, err
	}
	if _, err := ua.store.Commit(r.Context(), state.AddAPIToken{Token: record}); err != nil {
		return nil, err
	}
	token := api.NewAPIToken(&record)
	token.Token = text
	return token, nil
}

func (ua *userAPI) handleTokenRevoke(r *http.Request) (any, error) {
	return ua.store.Commit(r.Context(), state.RevokeAPIToken{ID: r.PathValue("id")})
}
