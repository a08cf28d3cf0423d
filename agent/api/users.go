package api

import (
	"strings"
	"time"

	"github.com/vzcluster/vzcluster/cluster"
)

// DefaultAPITokenTTL is the lifetime of an API token unless its request sets one.
const DefaultAPITokenTTL = 90 * 24 * time.Hour

// APITokenPrefix starts every API token. The token's ID, an underscore and the secret follow.
const APITokenPrefix = "vzu_"

// APITokenID returns the ID in an API token. It returns an ID unchanged.
func APITokenID(token string) string {
	id, _, _ := strings.Cut(strings.TrimPrefix(token, APITokenPrefix), "_")
	return id
}

// User describes a user.
type User struct {
	Name    string       `json:"name"`
	Role    cluster.Role `json:"role"`
	Project string       `json:"project,omitempty"` // empty: the whole cluster
	Created time.Time    `json:"created"`

	HasPassword bool `json:"has_password,omitempty"`
	HasTOTP     bool `json:"has_totp,omitempty"`
	OIDC        bool `json:"oidc,omitempty"` // the user logs in through the identity provider
}

// NewUser converts a stored user.
func NewUser(u *cluster.User) User {
	return User{
		Name: u.Name, Role: u.Role, Project: u.Project, Created: u.Created,
		HasPassword: u.Secrets.Password != "", HasTOTP: u.Secrets.TOTP != "", OIDC: u.OIDC != nil,
	}
}

// UserRequest creates a user.
type UserRequest struct {
	Name    string       `json:"name"`
	Role    cluster.Role `json:"role"`
	Project string       `json:"project,omitempty"` // empty: the selected project, or else the whole cluster

	Password string `json:"password,omitempty"` // 12 to 256 characters; empty: the user has none
}

// UserSetRequest changes the fields of a user that are not nil.
type UserSetRequest struct {
	Role    *cluster.Role `json:"role,omitempty"`
	Project *string       `json:"project,omitempty"` // empty: the whole cluster
}

// APIToken describes an API token.
type APIToken struct {
	ID      string    `json:"id"`
	User    string    `json:"user"`
	Created time.Time `json:"created"`
	Expires time.Time `json:"expires"`
	Session bool      `json:"session,omitempty"` // from a login link, a password or the identity provider
	Token   string    `json:"token,omitempty"`   // the secret; only in the response that creates it
}

// NewAPIToken converts a stored API token.
func NewAPIToken(t *cluster.APIToken) APIToken {
	return APIToken{ID: t.ID, User: t.User, Created: t.Created, Expires: t.Expires, Session: t.IsLogin()}
}

// APITokenRequest creates an API token.
type APITokenRequest struct {
	TTL Duration `json:"ttl,omitempty"` // 0: 90 days
}

// Identity says how the cluster sees the sender of a request.
type Identity struct {
	User    string       `json:"user"` // a user, the Unix user of the socket, or host:NAME
	Role    cluster.Role `json:"role"`
	Project string       `json:"project,omitempty"` // the project that confines the user
	Address string       `json:"address"`           // IP address, or "local" for the socket
	TokenID string       `json:"token_id,omitempty"`
	Expires time.Time    `json:"expires,omitzero"` // of the API token
}
