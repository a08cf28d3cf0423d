package cluster

import (
	"cmp"
	"maps"
	"slices"
	"time"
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

// Credential is an API token with its user. The zero value stands for an unknown token.
type Credential struct {
	Token APIToken `json:"token"`
	User  User     `json:"user"`
}

// Includes reports whether r has all rights of least. An unknown role includes none, and is included in none.
func (r Role) Includes(least Role) bool {
	ranks := []Role{RoleViewer, RoleOperator, RoleAdmin}
	need := slices.Index(ranks, least)
	return need >= 0 && slices.Index(ranks, r) >= need
}

// User returns the named user, or nil.
func (s *State) User(name string) *User { return s.users[name] }

// Users returns all users, sorted by name.
func (s *State) Users() []*User {
	return slices.SortedFunc(maps.Values(s.users), func(a, b *User) int { return cmp.Compare(a.Name, b.Name) })
}

// APITokens returns the API tokens, login links and sessions of a user, or of all users if the name is empty, sorted by
// creation time.
func (s *State) APITokens(user string) []*APIToken {
	all := slices.SortedFunc(maps.Values(s.apiTokens), func(a, b *APIToken) int {
		return cmp.Or(a.Created.Compare(b.Created), cmp.Compare(a.ID, b.ID))
	})
	return slices.DeleteFunc(all, func(t *APIToken) bool { return user != "" && t.User != user })
}

// Credential returns the API token or session with an ID, which may have expired, and its user.
func (s *State) Credential(id string) Credential {
	t := s.apiTokens[id]
	if t == nil || t.Login.Link {
		return Credential{}
	}
	return s.credential(t)
}

func (s *State) mustUser(name string) (*User, error) {
	if u := s.users[name]; u != nil {
		return u, nil
	}
	return nil, Refuse(ErrNotFound, "user %q not found; see 'vzcluster user ls'", name)
}

func (s *State) putUser(u User) (any, error) {
	if !u.Role.Includes(RoleViewer) {
		return nil, Refuse(ErrInvalid, "invalid role %q; use admin, operator or viewer", u.Role)
	}
	if s.Project(u.Project) == nil {
		return nil, ErrNoProject(u.Project)
	}
	put(s, &s.users, u.Name, &u)
	return &u, nil
}

// AddUser creates a user. The result is the *User.
type AddUser struct {
	User User `json:"user"`
}

func (c AddUser) apply(s *State) (any, error) {
	if err := CheckName("user", c.User.Name); err != nil {
		return nil, err
	}
	if s.users[c.User.Name] != nil {
		return nil, Refuse(ErrConflict, "user %q already exists; change it with 'vzcluster user set'", c.User.Name)
	}
	return s.putUser(c.User)
}

// SetUser changes the fields of a user that are not nil. The result is the *User.
type SetUser struct {
	Name    string  `json:"name"`
	Role    *Role   `json:"role,omitempty"`
	Project *string `json:"project,omitempty"`
}

func (c SetUser) apply(s *State) (any, error) {
	old, err := s.mustUser(c.Name)
	if err != nil {
		return nil, err
	}
	u := *old
	u.Role, u.Project = *cmp.Or(c.Role, &u.Role), *cmp.Or(c.Project, &u.Project)
	changed, err := s.putUser(u)
	if err == nil {
		s.dropInvalidLogins()
	}
	return changed, err
}

// DropUser deletes a user and revokes the user's API tokens.
type DropUser struct {
	Name string `json:"name"`
}

func (c DropUser) apply(s *State) (any, error) {
	if _, err := s.mustUser(c.Name); err != nil {
		return nil, err
	}
	var ids []string
	for _, t := range s.APITokens(c.Name) {
		ids = append(ids, t.ID)
	}
	drop(s, &s.apiTokens, ids...)
	drop(s, &s.users, c.Name)
	return nil, nil
}

// AddAPIToken stores an API token, and deletes the expired ones of its user. The result is the *APIToken.
type AddAPIToken struct {
	Token APIToken `json:"token"`
}

func (c AddAPIToken) apply(s *State) (any, error) {
	t := c.Token
	if _, err := s.mustUser(t.User); err != nil {
		return nil, err
	}
	var expired []string
	tokens := slices.DeleteFunc(s.APITokens(t.User), (*APIToken).IsLogin)
	for _, old := range tokens {
		if !old.Expires.After(t.Created) {
			expired = append(expired, old.ID)
		}
	}
	switch {
	case t.ID == "" || t.Hash == "":
		return nil, Refuse(ErrInvalid, "an API token needs an ID and the hash of its secret")
	case !t.Expires.After(t.Created):
		return nil, Refuse(ErrInvalid, "the lifetime of an API token must be positive")
	case s.apiTokens[t.ID] != nil:
		return nil, Refuse(ErrConflict, "API token %q already exists; create another", t.ID)
	case len(tokens)-len(expired) >= MaxAPITokens:
		return nil, Refuse(ErrConflict, "user %q already has %d API tokens; revoke one with 'vzcluster user token revoke'", t.User, MaxAPITokens)
	}
	drop(s, &s.apiTokens, expired...)
	put(s, &s.apiTokens, t.ID, &t)
	return &t, nil
}

// RevokeAPIToken deletes an API token.
type RevokeAPIToken struct {
	ID string `json:"id"`
}

func (c RevokeAPIToken) apply(s *State) (any, error) {
	if s.apiTokens[c.ID] == nil {
		return nil, Refuse(ErrNotFound, "API token %q not found; see 'vzcluster user token ls'", c.ID)
	}
	drop(s, &s.apiTokens, c.ID)
	return nil, nil
}
