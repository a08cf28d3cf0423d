package api

import "strings"

// TrailerError says, behind an archive, what went wrong after it had begun.
const TrailerError = "X-Vz-Error"

// OneLine makes a text fit for a header.
func OneLine(s string) string {
	return strings.Map(func(r rune) rune {
		if r < ' ' || r > '~' {
			return ' '
		}
		return r
	}, s)
}

// InsideRequest changes files inside a container, which are kept nowhere else.
type InsideRequest struct {
	Passwords map[string]string `json:"passwords,omitempty"` // hashes, as crypt(5) has them, by user
	Keys      map[string]string `json:"keys,omitempty"`      // lines that are added to authorized_keys, by user
	TimeZone  string            `json:"time_zone,omitempty"`
	Check     bool              `json:"check,omitempty"` // change nothing, but say whether it could be done
}
