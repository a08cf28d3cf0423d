package cluster

import (
	"cmp"
	"slices"
	"time"
)

// DefaultProject is the name of the project that always exists. Stored records leave their project empty instead.
const DefaultProject = "default"

// ProjectName returns the name of a stored record's project.
func ProjectName(stored string) string { return cmp.Or(stored, DefaultProject) }

// StoredProject returns the form in which records store a project's name.
func StoredProject(name string) string {
	if name == DefaultProject {
		return ""
	}
	return name
}

// Role says what a user may do, in the user's project or in the whole cluster.
type Role string

// The roles, from the most rights to the fewest.
const (
	RoleAdmin    Role = "admin"
	RoleOperator Role = "operator"
	RoleUser     Role = "user"
	RoleViewer   Role = "viewer"
)

// MaxAPITokens is the number of unexpired API tokens that one user may have.
const MaxAPITokens = 100

// User is a person or program that calls the API with an API token.
type User struct {
	Name string `json:"name"`
	Role Role   `json:"role"`
	// Project is the name of the project that confines the user. Unlike in other records, empty means the whole
	// cluster, and DefaultProject is spelled out.
	Project string    `json:"project,omitempty"`
	Created time.Time `json:"created"`

	Secrets UserSecrets   `json:"secrets,omitzero"`
	OIDC    *OIDCIdentity `json:"oidc,omitempty"` // set for a user from the identity provider
}

// APIToken is the stored form of a user's credential.
type APIToken struct {
	ID      string    `json:"id"`
	User    string    `json:"user"`
	Hash    string    `json:"hash"` // SHA-256 of the secret, in hex
	Created time.Time `json:"created"`
	Expires time.Time `json:"expires"`
	Login   Login     `json:"login,omitzero"`
}

// Credential is an API token with its user, without UserSecrets. The zero value stands for an unknown token.
type Credential struct {
	Token APIToken `json:"token"`
	User  User     `json:"user"`
	// Suspension is that of the user's project. Unless it is nil, the credential gives no rights.
	Suspension *Suspension `json:"suspension,omitempty"`
}

// Since implements Leveled.
func (r Role) Since() Level {
	if r == RoleUser {
		return 3
	}
	return FirstLevel
}

// Includes reports whether r has all rights of least. An unknown role includes none, and is included in none.
func (r Role) Includes(least Role) bool {
	ranks := []Role{RoleViewer, RoleUser, RoleOperator, RoleAdmin}
	need := slices.Index(ranks, least)
	return need >= 0 && slices.Index(ranks, r) >= need
}
