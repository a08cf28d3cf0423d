package client

import (
	"context"
	"time"

	"github.com/vzcluster/vzcluster/agent/api"
)

// LogIn exchanges a password for a session. The client needs no API token. The error has api.CodeTOTPRequired if the
// request lacks only the TOTP code.
func (c *Client) LogIn(ctx context.Context, req api.PasswordLogin) (api.Session, error) {
	return call[api.Session](ctx, c, api.RoutePasswordLogin, req)
}

// StartOIDCLogin begins a login through the identity provider. The client needs no API token.
func (c *Client) StartOIDCLogin(ctx context.Context, req api.OIDCStartRequest) (api.OIDCStart, error) {
	return call[api.OIDCStart](ctx, c, api.RouteOIDCStart, req)
}

// FinishOIDCLogin exchanges the answer of the identity provider for a session.
func (c *Client) FinishOIDCLogin(ctx context.Context, req api.OIDCLogin) (api.Session, error) {
	return call[api.Session](ctx, c, api.RouteOIDCLogin, req)
}

// LogOut ends the client's session. It leaves an API token valid.
func (c *Client) LogOut(ctx context.Context) error { return c.Call(ctx, api.RouteSessionEnd, nil, nil) }

// Account returns the caller's own user, with the user's API tokens and sessions.
func (c *Client) Account(ctx context.Context) (api.Account, error) {
	return call[api.Account](ctx, c, api.RouteAccount, nil)
}

// ChangePassword replaces the caller's password, and ends the user's other sessions.
func (c *Client) ChangePassword(ctx context.Context, req api.PasswordChange) (api.PasswordChanged, error) {
	return call[api.PasswordChanged](ctx, c, api.RouteAccountPassword, req)
}

// NewTOTPSeed returns a random seed for SetTOTP. It changes nothing.
func (c *Client) NewTOTPSeed(ctx context.Context) (api.TOTPSeed, error) {
	return call[api.TOTPSeed](ctx, c, api.RouteAccountTOTPSeed, nil)
}

// SetTOTP turns the caller's TOTP on or off, and ends the user's other sessions.
func (c *Client) SetTOTP(ctx context.Context, req api.TOTPRequest) error {
	return c.Call(ctx, api.RouteAccountTOTP, req, nil)
}

// CreateOwnToken creates an API token for the caller's user. A ttl of 0 means api.DefaultAPITokenTTL, or the longest
// lifetime that the caller may choose if that is shorter.
func (c *Client) CreateOwnToken(ctx context.Context, ttl time.Duration) (api.APIToken, error) {
	return call[api.APIToken](ctx, c, api.RouteAccountTokenCreate, api.APITokenRequest{TTL: api.Duration(ttl)})
}

// RevokeOwnToken revokes an API token or a session of the caller's user.
func (c *Client) RevokeOwnToken(ctx context.Context, id string) error {
	return c.Call(ctx, api.RouteAccountTokenRevoke.With(id), nil, nil)
}

// SetPassword sets the password of any user, and ends the user's sessions.
func (c *Client) SetPassword(ctx context.Context, user, password string) error {
	return c.Call(ctx, api.RouteUserPassword.With(user), api.PasswordRequest{Password: password}, nil)
}

// RemovePassword removes the password and the TOTP seed of any user, and ends the user's sessions.
func (c *Client) RemovePassword(ctx context.Context, user string) error {
	return c.Call(ctx, api.RouteUserPasswordDelete.With(user), nil, nil)
}

// RemoveTOTP turns off TOTP for any user, and ends the user's sessions.
func (c *Client) RemoveTOTP(ctx context.Context, user string) error {
	return c.Call(ctx, api.RouteUserTOTPDelete.With(user), nil, nil)
}

// OIDC returns the identity provider. The error has api.CodeNotFound if there is none.
func (c *Client) OIDC(ctx context.Context) (api.OIDC, error) {
	return call[api.OIDC](ctx, c, api.RouteOIDC, nil)
}

// SetOIDC adds the identity provider, or replaces its settings.
func (c *Client) SetOIDC(ctx context.Context, req api.OIDCRequest) (api.OIDC, error) {
	return call[api.OIDC](ctx, c, api.RouteOIDCSet, req)
}

// RemoveOIDC removes the identity provider, and deletes its users.
func (c *Client) RemoveOIDC(ctx context.Context) error {
	return c.Call(ctx, api.RouteOIDCDelete, nil, nil)
}

// MapGroup gives a role to the members of a group of the identity provider.
func (c *Client) MapGroup(ctx context.Context, group string, req api.GroupRequest) (api.OIDC, error) {
	return call[api.OIDC](ctx, c, api.RouteOIDCGroupSet.With(group), req)
}

// UnmapGroup removes the mapping of a group, and deletes the users who then have no role.
func (c *Client) UnmapGroup(ctx context.Context, group string) error {
	return c.Call(ctx, api.RouteOIDCGroupDelete.With(group), nil, nil)
}
