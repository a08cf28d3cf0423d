package api

import "time"

// LoginLinkRequest creates a login link.
type LoginLinkRequest struct {
	User string `json:"user,omitempty"` // empty: the caller; only an administrator of the cluster may name another user
}

// LoginLink opens the dashboard and logs the browser in, once.
type LoginLink struct {
	Code    string    `json:"code"` // the secret, which a SessionRequest exchanges for a session
	URL     string    `json:"url"`
	Expires time.Time `json:"expires"`
}

// LoginURL returns the link for a code. Origin is the scheme, host and port under which a browser reaches an agent. The
// code is in the fragment, which browsers do not send.
func LoginURL(origin, code string) string { return origin + "/#/login?code=" + code }

// SessionRequest exchanges the code of a login link for a session.
type SessionRequest struct {
	Code string `json:"code"`
}

// Session is the result of a login.
type Session struct {
	Token   string    `json:"token"` // works like an API token
	User    string    `json:"user"`
	Expires time.Time `json:"expires"`
	// Device is set after a login with a password. A client that sends it with later logins is not affected by the
	// limits that the guesses of others have used up. It does not replace the password or the TOTP code.
	Device string `json:"device_key,omitempty"`
}
