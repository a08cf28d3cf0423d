package state

import (
	"cmp"
	"maps"
	"slices"

	"github.com/vzcluster/vzcluster/cluster"
)

// User returns the named user, or nil.
func (s *State) User(name string) *cluster.User { return s.users[name] }

// Users returns all users, sorted by name.
func (s *State) Users() []*cluster.User {
	return slices.SortedFunc(maps.Values(s.users), func(a, b *cluster.User) int { return cmp.Compare(a.Name, b.Name) })
}

// APITokens returns the API tokens, login links and sessions of a user, or of all users if the name is empty, sorted by
// creation time.
func (s *State) APITokens(user string) []*cluster.APIToken {
	all := slices.SortedFunc(maps.Values(s.apiTokens), func(a, b *cluster.APIToken) int {
		return cmp.Or(a.Created.Compare(b.Created), cmp.Compare(a.ID, b.ID))
	})
	return slices.DeleteFunc(all, func(t *cluster.APIToken) bool { return user != "" && t.User != user })
}

// Credential returns the API token or session with an ID, which may have expired, and its user.
func (s *State) Credential(id string) cluster.Credential {
	t := s.apiTokens[id]
	if t == nil || t.Login.Link {
		return cluster.Credential{}
	}
	return s.credential(t)
}

func (s *State) mustUser(name string) (*cluster.User, error) {
	if u := s.users[name]; u != nil {
		return u, nil
	}
	return nil, cluster.Refuse(cluster.ErrNotFound, "user %q not found; see 'vzcluster user ls'", name)
}

func (s *State) checkRights(role cluster.Role, project string) error {
	if !role.Includes(cluster.RoleViewer) {
		return cluster.Refuse(cluster.ErrInvalid, "invalid role %q; use admin, operator, user or viewer", role)
	}
	if s.Project(project) == nil {
		return cluster.ErrNoProject(project)
	}
	return nil
}

func (s *State) putUser(u cluster.User) (any, error) {
	if err := s.checkRights(u.Role, u.Project); err != nil {
		return nil, err
	}
	put(s, &s.users, u.Name, &u)
	return &u, nil
}

// AddUser creates a user. The result is the *User.
type AddUser struct {
	User cluster.User `json:"user"`
}

func (c AddUser) apply(s *State) (any, error) {
	if err := cluster.CheckName("user", c.User.Name); err != nil {
		return nil, err
	}
	if s.users[c.User.Name] != nil {
		return nil, cluster.Refuse(cluster.ErrConflict, "user %q already exists; change it with 'vzcluster user set'",
			c.User.Name)
	}
	return s.putUser(c.User)
}

// SetUser changes the fields of a user that are not nil. The result is the *User.
type SetUser struct {
	Name    string        `json:"name"`
	Role    *cluster.Role `json:"role,omitempty"`
	Project *string       `json:"project,omitempty"`
}

func (c SetUser) apply(s *State) (any, error) {
	old, err := s.mustUser(c.Name)
	if err != nil {
		return nil, err
	}
	if old.OIDC != nil {
		return nil, cluster.Refuse(cluster.ErrInvalid,
			"the rights of user %s come from the groups of the identity provider; see 'vzcluster oidc show'", c.Name)
	}
	u := *old
	u.Role = *cmp.Or(c.Role, &u.Role)
	u.Project = *cmp.Or(c.Project, &u.Project)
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
	Token cluster.APIToken `json:"token"`
}

func (c AddAPIToken) apply(s *State) (any, error) {
	t := c.Token
	if _, err := s.mustUser(t.User); err != nil {
		return nil, err
	}
	var expired []string
	tokens := slices.DeleteFunc(s.APITokens(t.User), (*cluster.APIToken).IsLogin)
	for _, old := range tokens {
		if !old.Expires.After(t.Created) {
			expired = append(expired, old.ID)
		}
	}
	switch {
	case t.ID == "" || t.Hash == "":
		return nil, cluster.Refuse(cluster.ErrInvalid, "an API token needs an ID and the hash of its secret")
	case !t.Expires.After(t.Created):
		return nil, cluster.Refuse(cluster.ErrInvalid, "the lifetime of an API token must be positive")
	case s.apiTokens[t.ID] != nil:
		return nil, cluster.Refuse(cluster.ErrConflict, "API token %q already exists; create another", t.ID)
	case len(tokens)-len(expired) >= cluster.MaxAPITokens:
		return nil, cluster.Refuse(cluster.ErrConflict,
			"user %q already has %d API tokens; revoke one with 'vzcluster user token revoke'", t.User,
			cluster.MaxAPITokens)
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
		return nil, cluster.Refuse(cluster.ErrNotFound, "API token %q not found; see 'vzcluster user token ls'", c.ID)
	}
	drop(s, &s.apiTokens, c.ID)
	return nil, nil
}
