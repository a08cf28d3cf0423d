package api

import (
	"time"

	"github.com/vzcluster/vzcluster/cluster"
)

// LoginMethods says how a user can log in, besides a password and an API token.
type LoginMethods struct {
	OIDC string `json:"oidc,omitempty"` // the title of the identity provider; empty: there is none
}

// PasswordLogin exchanges a password for a session. If the user has TOTP, a right password without a code gives the
// error code totp_required.
type PasswordLogin struct {
	User     string `json:"user"`
	Password string `json:"password"`
	Code     string `json:"code,omitempty"`       // the six digits of TOTP
	Device   string `json:"device_key,omitempty"` // from an earlier login; see Session
}

// Account describes the caller's own user.
type Account struct {
	User
	// Local means that the caller is a Unix user or a host. It has no password and no API tokens.
	Local      bool       `json:"local,omitempty"`
	Tokens     []APIToken `json:"tokens"`               // the user's API tokens and sessions
	TokenLimit time.Time  `json:"token_limit,omitzero"` // the latest expiry of a token that the caller creates now
}

// PasswordChange replaces the caller's own password.
type PasswordChange struct {
	Old string `json:"old"`
	New string `json:"new"` // 12 to 256 characters
}

// PasswordChanged replaces the device key, which a new password makes invalid.
type PasswordChanged struct {
	Device string `json:"device_key"`
}

// PasswordRequest sets the password of a user.
type PasswordRequest struct {
	Password string `json:"password"` // 12 to 256 characters
}

// TOTPSeed is a new random seed for an authenticator app. The cluster does not store it until a TOTPRequest does.
type TOTPSeed struct {
	Seed string `json:"seed"` // in Base32
	URL  string `json:"url"`  // otpauth://totp/...
	QR   []byte `json:"qr"`   // PNG image of a QR code that holds the URL
}

// TOTPRequest turns the caller's TOTP on or off.
type TOTPRequest struct {
	Password string `json:"password"`
	Seed     string `json:"seed,omitempty"` // from a TOTPSeed; empty turns TOTP off
	Code     string `json:"code"`           // of the new seed, or else of the current one
}

// OIDC describes the identity provider, without the client secret.
type OIDC struct {
	cluster.OIDCClient
	HasSecret bool                   `json:"has_secret"`
	Groups    []cluster.GroupMapping `json:"groups"` // the first one that matches a user's groups applies
}

// NewOIDC converts a stored identity provider.
func NewOIDC(p *cluster.OIDCProvider) OIDC {
	return OIDC{p.OIDCClient, p.Secret != "", append([]cluster.GroupMapping{}, p.Groups...)}
}

// OIDCRequest adds the identity provider, or replaces its settings. Its group mappings stay.
type OIDCRequest struct {
	cluster.OIDCClient
	Secret *string `json:"client_secret,omitempty"` // absent: keep the stored one; empty: a public client
}

// GroupRequest maps a group of the identity provider to a role.
type GroupRequest struct {
	Role    cluster.Role `json:"role"`
	Project string       `json:"project,omitempty"` // empty: the selected project, or else the whole cluster
}

// OIDCStartRequest begins a login through the identity provider.
type OIDCStartRequest struct {
	// RedirectURI is https://HOST:PORT/ for the dashboard, or http://127.0.0.1:PORT/ for a program. The provider must
	// know it.
	RedirectURI string `json:"redirect_uri"`
}

// OIDCStart is a login that waits for the identity provider. The client opens the URL in a browser.
type OIDCStart struct {
	URL      string `json:"url"`
	State    string `json:"state"`    // the provider's redirect repeats it
	Verifier string `json:"verifier"` // a secret that the client keeps for the OIDCLogin
}

// OIDCLogin exchanges the answer of the identity provider for a session.
type OIDCLogin struct {
	OIDCStartRequest
	Verifier string `json:"verifier"`
	State    string `json:"state"` // from the provider's redirect
	Code     string `json:"code"`  // from the provider's redirect
}
