package state

import (
	"slices"
	"strconv"

	"github.com/vzcluster/vzcluster/cluster"
)

// OIDC returns the identity provider, or nil.
func (s *State) OIDC() *cluster.OIDCProvider { return s.oidc }

// OIDCUser returns the user of an account at an identity provider, or nil.
func (s *State) OIDCUser(issuer, subject string) *cluster.User {
	for _, u := range s.users {
		if u.OIDC != nil && u.OIDC.Issuer == issuer && u.OIDC.Subject == subject {
			return u
		}
	}
	return nil
}

// putOIDC stores the identity provider, which may be nil. Its users get the rights that their groups now have, and are
// deleted if those have none.
func (s *State) putOIDC(p *cluster.OIDCProvider) (any, error) {
	s.oidc = p
	s.touch()
	for _, old := range s.Users() {
		if old.OIDC == nil {
			continue
		}
		var matches []cluster.GroupMapping
		if p != nil {
			matches = p.Match(old.OIDC.Groups)
		}
		if len(matches) == 0 {
			if _, err := (DropUser{Name: old.Name}).apply(s); err != nil {
				return nil, err
			}
			continue
		}

		u := *old
		u.Role = matches[0].Role
		u.Project = matches[0].Project
		if u == *old {
			continue
		}
		if _, err := s.putUser(u); err != nil {
			return nil, err
		}
	}
	s.dropInvalidLogins()
	return p, nil
}

// SetOIDC adds or changes the identity provider, and keeps its group mappings. The result is the *OIDCProvider.
type SetOIDC struct {
	Client cluster.OIDCClient `json:"client"`
	Secret *string            `json:"secret,omitempty"` // nil keeps it
}

func (c SetOIDC) apply(s *State) (any, error) {
	var p cluster.OIDCProvider
	if s.oidc != nil {
		p = *s.oidc
		if p.Issuer != c.Client.Issuer { // the groups and subjects of another issuer are other people
			return nil, cluster.Refuse(cluster.ErrConflict,
				"the cluster already has the identity provider %s; remove it first with 'vzcluster oidc rm'", p.Issuer)
		}
	}
	p.OIDCClient = c.Client
	if p.Issuer == "" || p.ClientID == "" {
		return nil, cluster.Refuse(cluster.ErrInvalid, "an identity provider needs an issuer and a client ID")
	}
	if c.Secret != nil {
		p.Secret = *c.Secret
	}
	return s.putOIDC(&p)
}

// DropOIDC deletes the identity provider, its users and their API tokens.
type DropOIDC struct{}

func (DropOIDC) apply(s *State) (any, error) {
	if s.oidc == nil {
		return nil, cluster.ErrNoOIDC()
	}
	_, err := s.putOIDC(nil)
	return nil, err
}

// MapGroup adds or replaces the mapping of a group, or deletes it. The result is the *OIDCProvider.
type MapGroup struct {
	Mapping cluster.GroupMapping `json:"mapping"`
	Delete  bool                 `json:"delete,omitempty"`
}

func (c MapGroup) apply(s *State) (any, error) {
	if s.oidc == nil {
		return nil, cluster.ErrNoOIDC()
	}
	p := *s.oidc
	m := c.Mapping
	p.Groups = slices.DeleteFunc(slices.Clone(p.Groups),
		func(o cluster.GroupMapping) bool { return o.Group == m.Group })
	if c.Delete {
		if len(p.Groups) == len(s.oidc.Groups) {
			return nil, cluster.Refuse(cluster.ErrNotFound, "group %q has no mapping; see 'vzcluster oidc show'",
				m.Group)
		}
		return s.putOIDC(&p)
	}
	if err := s.checkRights(m.Role, m.Project); err != nil {
		return nil, err
	}
	p.Groups = append(p.Groups, m)
	slices.SortFunc(p.Groups, cluster.CompareMappings)
	return s.putOIDC(&p)
}

// LogInWithOIDC stores a session for an identity that the leader has verified. It creates the identity's user, or
// updates the user's rights. The result is the session's *APIToken.
type LogInWithOIDC struct {
	Identity cluster.OIDCIdentity `json:"identity"`
	Name     string               `json:"name"` // of a new user, without OIDCUserPrefix; a taken one gets a number
	Session  cluster.APIToken     `json:"session"`
}

func (c LogInWithOIDC) apply(s *State) (any, error) {
	if s.oidc == nil || s.oidc.Issuer != c.Identity.Issuer {
		return nil, cluster.ErrNoOIDC()
	}
	matches := s.oidc.Match(c.Identity.Groups)
	if len(matches) == 0 || c.Identity.Subject == "" {
		return nil, cluster.Refuse(cluster.ErrToken, "none of your groups has a role in this cluster")
	}
	u := cluster.User{Name: cluster.OIDCUserPrefix + c.Name, Created: c.Session.Created}
	if old := s.OIDCUser(c.Identity.Issuer, c.Identity.Subject); old != nil {
		u = *old
	} else {
		for n := 2; s.users[u.Name] != nil; n++ {
			u.Name = cluster.OIDCUserPrefix + c.Name + "-" + strconv.Itoa(n)
		}
	}
	u.Role = matches[0].Role
	u.Project = matches[0].Project
	u.OIDC = &c.Identity
	return s.logIn(u, c.Session, cluster.LoginOIDC)
}

// addOIDC restores the identity provider, unless the cluster has one.
func (r restorer) addOIDC(m *cluster.Manifest) error {
	if p := m.Cluster.OIDC; p != nil && r.s.oidc == nil {
		_, err := r.s.putOIDC(p)
		return err
	}
	return nil
}

// addOIDCUser restores a user of the identity provider with the rights that the user's groups now have, if any.
func (r restorer) addOIDCUser(u cluster.User) (added bool, err error) {
	p := r.s.oidc
	sameIssuer := p != nil && p.Issuer == u.OIDC.Issuer
	if !sameIssuer || r.s.OIDCUser(p.Issuer, u.OIDC.Subject) != nil || len(p.Match(u.OIDC.Groups)) == 0 {
		r.note("user %s was not restored, because the identity provider or its users have changed", u.Name)
		return false, nil
	}
	m := p.Match(u.OIDC.Groups)[0]
	u.Role = m.Role
	u.Project = m.Project
	_, err = r.s.putUser(u)
	return err == nil, err
}
