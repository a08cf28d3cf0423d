package cluster

import "time"

// A user's oldest login link or session is deleted when another would exceed these numbers.
const (
	MaxLoginLinks = 10
	MaxSessions   = 20
)

// Login makes an APIToken a login link or a session. A link is no credential; OpenSession replaces it with a session.
// An API token that ends with its creator has only a Parent.
type Login struct {
	Link   bool      `json:"link,omitempty"`
	Until  time.Time `json:"until"`            // when the session expires
	Parent string    `json:"parent,omitempty"` // ID of the API token or session that created the link
	Host   string    `json:"host,omitempty"`   // without a parent: the host that vouched for the link's creator
	Local  bool      `json:"local,omitempty"`  // the user is a Unix user of a host, and has no User record

	Method LoginMethod `json:"method,omitempty"` // set instead of a parent or a host
}

// IsLogin reports whether t is a login link or a session.
func (t *APIToken) IsLogin() bool { return !t.Login.Until.IsZero() }

// HasCreator reports whether t is valid only while its Login is.
func (t *APIToken) HasCreator() bool { return t.IsLogin() || t.Login.Parent != "" }

// ErrLoginLink is the error for every link that cannot be used. It does not tell a stranger which links exist.
func ErrLoginLink() error {
	return Refuse(ErrToken,
		"the login link is invalid, has expired or was already used; create another with 'vzcluster ui'")
}
