package state

import (
	"slices"
	"time"

	"github.com/vzcluster/vzcluster/cluster"
)

// LoginLink returns the unused login link with an ID, which may have expired, and its user.
func (s *State) LoginLink(id string) cluster.Credential {
	if t := s.apiTokens[id]; t != nil && t.Login.Link {
		return s.credential(t)
	}
	return cluster.Credential{}
}

// credential returns t with its user, or the zero value if the user is gone or the creator of a login no longer has the
// rights to create it.
func (s *State) credential(t *cluster.APIToken) cluster.Credential {
	u := s.users[t.User]
	if t.Login.Local {
		u = &cluster.User{Name: t.User, Role: cluster.RoleAdmin}
	}
	if u == nil {
		return cluster.Credential{}
	}
	if t.HasCreator() && !s.creatorStands(t) {
		return cluster.Credential{}
	}

	c := cluster.Credential{Token: *t, User: *u, Suspension: s.suspension(u.Project)}
	c.User.Secrets = cluster.UserSecrets{}
	return c
}

func (s *State) creatorStands(t *cluster.APIToken) bool {
	if t.Login.Parent == "" {
		return t.Login.Method != "" || s.hosts[t.Login.Host] != nil
	}
	p := s.Credential(t.Login.Parent) // a parent is older than its child, so the recursion ends
	self := p.Token.ID != "" && p.User.Name == t.User && p.Token.Login.Local == t.Login.Local
	clusterAdmin := p.User.Role == cluster.RoleAdmin && p.User.Project == ""
	return self || clusterAdmin
}

// dropInvalidLogins deletes the links, sessions and tokens whose creator has lost the rights to create them. They would
// otherwise be valid again once a host or a user with that name has those rights.
func (s *State) dropInvalidLogins() {
	var gone []string
	for _, t := range s.APITokens("") {
		if t.HasCreator() && s.credential(t).Token.ID == "" {
			gone = append(gone, t.ID)
		}
	}
	drop(s, &s.apiTokens, gone...)
}

// putLogin stores a link or session. It deletes all that are no longer valid, and the user's oldest beyond most.
func (s *State) putLogin(t cluster.APIToken, most int) (any, error) {
	if t.ID == "" || t.Hash == "" || s.apiTokens[t.ID] != nil {
		return nil, cluster.Refuse(cluster.ErrInvalid, "a login needs an unused ID and the hash of its secret")
	}
	var gone, siblings []string
	for _, old := range s.APITokens("") {
		switch {
		case !old.IsLogin():
		case !old.Expires.After(t.Created) || s.credential(old).Token.ID == "":
			gone = append(gone, old.ID)
		case old.User == t.User && old.Login.Local == t.Login.Local && old.Login.Link == t.Login.Link:
			siblings = append(siblings, old.ID)
		}
	}
	drop(s, &s.apiTokens, slices.Concat(gone, siblings[:max(0, len(siblings)+1-most)])...)
	if s.credential(&t).Token.ID == "" {
		return nil, cluster.Refuse(cluster.ErrToken,
			"the creator of the login link is no longer logged in, or may not act for user %s", t.User)
	}
	put(s, &s.apiTokens, t.ID, &t)
	return &t, nil
}

// AddLoginLink stores a login link. Neither the link nor its session outlasts the parent. The result is the *APIToken.
type AddLoginLink struct {
	Link cluster.APIToken `json:"link"`
}

func (c AddLoginLink) apply(s *State) (any, error) {
	t := c.Link
	if _, err := s.mustUser(t.User); err != nil && !t.Login.Local {
		return nil, err
	}
	if p := s.apiTokens[t.Login.Parent]; p != nil && p.Expires.Before(t.Login.Until) {
		t.Login.Until = p.Expires
	}
	t.Login.Link = true
	if t.Login.Until.Before(t.Expires) {
		t.Expires = t.Login.Until
	}
	if !t.Expires.After(t.Created) {
		return nil, cluster.Refuse(cluster.ErrInvalid, "the lifetime of a login link must be positive")
	}
	return s.putLogin(t, cluster.MaxLoginLinks)
}

// OpenSession replaces a login link with a session. The caller has checked the link's secret. The result is the
// session's *APIToken.
type OpenSession struct {
	Link string    `json:"link"` // ID of the link
	ID   string    `json:"id"`
	Hash string    `json:"hash"`
	At   time.Time `json:"at"`
}

func (c OpenSession) apply(s *State) (any, error) {
	t := s.LoginLink(c.Link).Token
	if !t.Expires.After(c.At) {
		return nil, cluster.ErrLoginLink()
	}
	drop(s, &s.apiTokens, t.ID)
	t.ID = c.ID
	t.Hash = c.Hash
	t.Created = c.At
	t.Expires = t.Login.Until
	t.Login.Link = false
	return s.putLogin(t, cluster.MaxSessions)
}
