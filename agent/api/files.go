package api

import "strings"

// TrailerError is the HTTP trailer that reports an error that occurred while an archive was being sent.
const TrailerError = "X-Vz-Error"

// OneLine replaces everything but printable ASCII with spaces, so that s is valid in an HTTP header.
func OneLine(s string) string {
	return strings.Map(func(r rune) rune {
		if r < ' ' || r > '~' {
			return ' '
		}
		return r
	}, s)
}

// CustomizeRequest changes files in a container. The values are not stored in the cluster.
type CustomizeRequest struct {
	Passwords map[string]string `json:"passwords,omitempty"` // crypt(5) hashes by user
	Keys      map[string]string `json:"keys,omitempty"`      // lines to add to authorized_keys, by user
	TimeZone  string            `json:"time_zone,omitempty"`
	Check     bool              `json:"check,omitempty"` // only check that the request would succeed

	RootAccess // adds to Keys, and replaces the entry of root in Passwords
}
