package view

import (
	"time"

	"github.com/vzcluster/vzcluster/agent/api"
)

// APITokens returns the table of API tokens and sessions.
func APITokens(tokens []api.APIToken) View {
	v := View{Header: []string{"ID", "USER", "CREATED", "EXPIRES", "STATE"}, Optional: []string{"CREATED"}}
	for _, t := range tokens {
		state := "valid"
		if t.Expires.Before(time.Now()) {
			state = "expired"
		} else if t.Session {
			state = "session"
		}
		v.Names = append(v.Names, t.ID)
		v.Rows = append(v.Rows, []string{t.ID, t.User, Time(t.Created), Time(t.Expires), state})
	}
	return v
}
