package client

import (
	"context"
	"net/url"
	"time"

	"github.com/vzcluster/vzcluster/agent/api"
)

// WhoAmI returns the user and the role that the cluster assigns to this client.
func (c *Client) WhoAmI(ctx context.Context) (api.Identity, error) {
	return call[api.Identity](ctx, c, api.RouteWhoAmI, nil)
}

// Users lists the users.
func (c *Client) Users(ctx context.Context) ([]api.User, error) {
	return call[[]api.User](ctx, c, api.RouteUsers, nil)
}

// CreateUser creates a user, who has no API token yet.
func (c *Client) CreateUser(ctx context.Context, req api.UserRequest) (api.User, error) {
	return call[api.User](ctx, c, api.RouteUserCreate, req)
}

// SetUser changes the role or the project of a user.
func (c *Client) SetUser(ctx context.Context, name string, req api.UserSetRequest) (api.User, error) {
	return call[api.User](ctx, c, api.RouteUserSet.With(name), req)
}

// DeleteUser deletes a user and revokes the user's API tokens.
func (c *Client) DeleteUser(ctx context.Context, name string) error {
	return c.Call(ctx, api.RouteUserDelete.With(name), nil, nil)
}

// APITokens lists the API tokens of a user, or of all users if the name is empty, without their secrets.
func (c *Client) APITokens(ctx context.Context, user string) ([]api.APIToken, error) {
	query := url.Values{}
	if user != "" {
		query.Set("user", user)
	}
	return call[[]api.APIToken](ctx, c, api.RouteAPITokens.Query(query), nil)
}

// CreateAPIToken creates an API token for a user. A ttl of 0 means api.DefaultAPITokenTTL.
func (c *Client) CreateAPIToken(ctx context.Context, user string, ttl time.Duration) (api.APIToken, error) {
	return call[api.APIToken](ctx, c, api.RouteAPITokenCreate.With(user), api.APITokenRequest{TTL: api.Duration(ttl)})
}

// RevokeAPIToken revokes the API token with an ID.
func (c *Client) RevokeAPIToken(ctx context.Context, id string) error {
	return c.Call(ctx, api.RouteAPITokenRevoke.With(id), nil, nil)
}

// LoginLink creates a link that logs a browser in to the dashboard, once.
func (c *Client) LoginLink(ctx context.Context, req api.LoginLinkRequest) (api.LoginLink, error) {
	return call[api.LoginLink](ctx, c, api.RouteLoginLinkCreate, req)
}
