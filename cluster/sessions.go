package cluster

import (
	"slices"
	"time"
)

// A user's oldest login link or session is deleted when another would exceed these numbers.
const (
	MaxLoginLinks = 10
	MaxSessions   = 20
)

// Login makes an APIToken a login link or a session. A link is no credential; OpenSession replaces it with a session.
type Login struct {
	Link   bool      `json:"link,omitempty"`
	Until  time.Time `json:"until"`            // when the session expires
	Parent string    `json:"parent,omitempty"` // ID of the API token or session that created the link
	Host   string    `json:"host,omitempty"`   // without a parent: the host that vouched for the link's creator
	Local  bool      `json:"local,omitempty"`  // the user is a Unix user of a host, and has no User record
}

// IsLogin reports whether t is a login link or a session.
func (t *APIToken) IsLogin() bool { return !t.Login.Until.IsZero() }

// LoginLink returns the unused login link with an ID, which may have expired, and its user.
func (s *State) LoginLink(id string) Credential {
	if t := s.apiTokens[id]; t != nil && t.Login.Link {
		return s.credential(t)
	}
	return Credential{}
}

// credential returns t with its user, or the zero value if the user is gone or the creator of a login no longer has the
// rights to create it.
func (s *State) credential(t *APIToken) Credential {
	u := s.users[t.User]
	if t.Login.Local {
		u = &User{Name: t.User, Role: RoleAdmin}
	}
	if u == nil || t.IsLogin() && !s.creatorStands(t) {
		return Credential{}
	}
	return Credential{*t, *u}
}

func (s *State) creatorStands(t *APIToken) bool {
	if t.Login.Parent == "" {
		return s.hosts[t.Login.Host] != nil
	}
	p := s.Credential(t.Login.Parent) // a parent is older than its child, so the recursion ends
	self := p.Token.ID != "" && p.User.Name == t.User && p.Token.Login.Local == t.Login.Local
	return self || p.User.Role == RoleAdmin && p.User.Project == ""
}

// dropInvalidLogins deletes the links and sessions whose creator has lost the rights to create them. They would
// otherwise be valid again once a host or a user with that name has those rights.
func (s *State) dropInvalidLogins() {
	var gone []string
	for _, t := range s.APITokens("") {
		if t.IsLogin() && s.credential(t).Token.ID == "" {
			gone = append(gone, t.ID)
		}
	}
	drop(s, &s.apiTokens, gone...)
}

// putLogin stores a link or session. It deletes all that are no longer valid, and the user's oldest beyond most.
func (s *State) putLogin(t APIToken, most int) (any, error) {
	if t.ID == "" || t.Hash == "" || s.apiTokens[t.ID] != nil {
		return nil, Refuse(ErrInvalid, "a login needs an unused ID and the hash of its secret")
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
		return nil, Refuse(ErrToken, "the creator of the login link is no longer logged in, or may not act for user %s", t.User)
	}
	put(s, &s.apiTokens, t.ID, &t)
	return &t, nil
}

// AddLoginLink stores a login link. Neither the link nor its session outlasts the parent. The result is the *APIToken.
type AddLoginLink struct {
	Link APIToken `json:"link"`
}

func (c AddLoginLink) apply(s *State) (any, error) {
	t := c.Link
	if _, err := s.mustUser(t.User); err != nil && !t.Login.Local {
		return nil, err
	}
	if p := s.apiTokens[t.Login.Parent]; p != nil && p.Expires.Before(t.Login.Until) {
		t.Login.Until = p.Expires
	}
	if t.Login.Link = true; t.Login.Until.Before(t.Expires) {
		t.Expires = t.Login.Until
	}
	if !t.Expires.After(t.Created) {
		return nil, Refuse(ErrInvalid, "the lifetime of a login link must be positive")
	}
	return s.putLogin(t, MaxLoginLinks)
}

// ErrLoginLink is the error for every link that cannot be used. It does not tell a stranger which links exist.
func ErrLoginLink() error {
	return Refuse(ErrToken, "the login link is invalid, has expired or was already used; create another with 'vzcluster ui'")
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
		return nil, ErrLoginLink()
	}
	drop(s, &s.apiTokens, t.ID)
	t.ID, t.Hash, t.Created, t.Expires, t.Login.Link = c.ID, c.Hash, c.At, t.Login.Until, false
	return s.putLogin(t, MaxSessions)
}
