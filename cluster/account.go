package cluster

import (
	"cmp"
	"slices"
	"time"
)

// LoginMethod says how a user has proved who they are.
type LoginMethod string

// The methods of a login. A session from a login link has none.
const (
	LoginPassword LoginMethod = "password"
	LoginOIDC     LoginMethod = "oidc"
)

// The longest lifetimes of the API tokens that users create for themselves. The second is shorter, because the cluster
// learns only at a login that a user has left a group of the identity provider.
const (
	MaxOwnTokenTTL  = 365 * 24 * time.Hour
	MaxOIDCTokenTTL = 30 * 24 * time.Hour
)

// TokenLimit returns the latest expiry of an API token that the holder of c creates for the same user at a time. Only a
// session from a password or an identity provider can create a token that outlasts it.
func (c Credential) TokenLimit(now time.Time) time.Time {
	switch c.Token.Login.Method {
	case LoginPassword:
		return now.Add(MaxOwnTokenTTL)
	case LoginOIDC:
		return now.Add(MaxOIDCTokenTTL)
	}
	return c.Token.Expires
}

// UserSecrets is what a login with a password is checked against.
type UserSecrets struct {
	Password string `json:"password,omitempty"`  // Argon2id hash in the PHC string format; empty: none
	TOTP     string `json:"totp,omitempty"`      // seed in Base32; empty: a login needs no code
	TOTPStep int64  `json:"totp_step,omitempty"` // time step of the last code that was accepted
}

// OIDCUserPrefix starts the name of every user from the identity provider. CheckName refuses it for other users.
const OIDCUserPrefix = "oidc:"

// OIDCIdentity ties a user to an account at the identity provider.
type OIDCIdentity struct {
	Issuer  string   `json:"issuer"`
	Subject string   `json:"subject"`
	Groups  []string `json:"groups"` // the user's groups that had a mapping at the last login
}

// OIDCClient says how the cluster calls an OpenID Connect provider.
type OIDCClient struct {
	Issuer      string   `json:"issuer"` // https URL
	ClientID    string   `json:"client_id"`
	Title       string   `json:"title,omitempty"`        // on the login page; empty: the issuer's host
	Scopes      []string `json:"scopes,omitempty"`       // besides openid; empty: profile, email, and groups if offered
	NameClaim   string   `json:"name_claim,omitempty"`   // empty: preferred_username
	GroupsClaim string   `json:"groups_claim,omitempty"` // empty: groups
	CA          string   `json:"ca,omitempty"`           // PEM certificates to trust; empty: those of the leader's host
}

// OIDCProvider is the cluster's identity provider.
type OIDCProvider struct {
	OIDCClient
	Secret string         `json:"secret,omitempty"` // the client secret; empty for a public client
	Groups []GroupMapping `json:"groups,omitempty"` // sorted by CompareMappings
}

// GroupMapping gives a role to the members of a group of the identity provider.
type GroupMapping struct {
	Group   string `json:"group"`
	Role    Role   `json:"role"`
	Project string `json:"project,omitempty"` // empty: the whole cluster
}

// CompareMappings sorts by precedence: the whole cluster before a project, then the higher role, then the group's name.
func CompareMappings(a, b GroupMapping) int {
	rank := func(m GroupMapping) int {
		return slices.Index([]Role{RoleAdmin, RoleOperator, RoleUser, RoleViewer}, m.Role)
	}
	return cmp.Or(cmp.Compare(min(len(a.Project), 1), min(len(b.Project), 1)), cmp.Compare(rank(a), rank(b)),
		cmp.Compare(a.Group, b.Group))
}

// Match returns the mappings of some groups. The first one decides the role and the project.
func (p *OIDCProvider) Match(groups []string) []GroupMapping {
	return slices.DeleteFunc(slices.Clone(p.Groups), func(m GroupMapping) bool {
		return !slices.Contains(groups, m.Group)
	})
}

// ErrNoOIDC is the error for a request that needs an identity provider while the cluster has none.
func ErrNoOIDC() error {
	return Refuse(ErrNotFound,
		"the cluster has no identity provider; an administrator can add one with 'vzcluster oidc set'")
}
