package auth

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"io"
	"net/http"
	"strings"
	"time"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/agent/rpc"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/cluster/state"
)

// SessionLifetime is how long a session lasts after its login, or after the creation of its login link.
const SessionLifetime = 12 * time.Hour

const (
	linkLifetime = 10 * time.Minute
	// codePrefix replaces api.APITokenPrefix in the code of a login link.
	codePrefix = "vzl_"
)

// NewLoginLink returns the code of a login link for user, and the command that stores it. An empty user is the caller.
// Host has received the request from the caller.
func NewLoginLink(
	ctx context.Context, user, host string, now time.Time,
) (code string, add state.AddLoginLink, err error) {
	s, _ := ctx.Value(senderKey{}).(sender)
	forAnother := user != "" && user != s.User
	clusterAdmin := s.Role == cluster.RoleAdmin && !s.Confined
	if forAnother && !clusterAdmin {
		return "", add, api.Errorf(api.CodeDenied, "leave out the user",
			"user %s may not create a login link for another user", s.User)
	}
	text, link := NewToken(cmp.Or(user, s.User), now, linkLifetime)
	localCaller := s.Token == "" || s.Local
	link.Login = cluster.Login{Until: now.Add(SessionLifetime), Parent: s.Token, Local: user == "" && localCaller}
	if s.Token == "" {
		link.Login.Host = host
	}
	return codePrefix + strings.TrimPrefix(text, api.APITokenPrefix), state.AddLoginLink{Link: link}, nil
}

// OpenSession returns the token of a session for the code of a login link, and the command that makes the exchange.
func OpenSession(s *state.State, code string, now time.Time) (token string, open state.OpenSession, err error) {
	link, ok := findLink(s, code, now)
	if !ok {
		return "", open, cluster.ErrLoginLink()
	}
	token, record := NewToken("", now, 0)
	return token, state.OpenSession{Link: link, ID: record.ID, Hash: record.Hash, At: now}, nil
}

// findLink refuses an expired link, so that a stranger cannot cause commits with it.
func findLink(s *state.State, code string, now time.Time) (id string, ok bool) {
	rest, prefixed := strings.CutPrefix(code, codePrefix)
	id, secret, ok := parseToken(api.APITokenPrefix + rest)
	if !prefixed || !ok {
		return id, false
	}
	link := s.LoginLink(id)
	return id, matches(link, secret) && link.Token.Expires.After(now)
}

// SessionID returns the ID of the caller's session, or "" if the caller has logged in by other means.
func SessionID(ctx context.Context) string {
	if s, _ := ctx.Value(senderKey{}).(sender); s.Session {
		return s.Token
	}
	return ""
}

// LimitGuesses wraps the handler of api.RouteSessionCreate. A code that the replica does not know counts as a failed
// login. It still reaches the leader, because the replica may be behind, unless its address has too many failures.
func (g *Middleware) LimitGuesses(state func() *state.State, next http.HandlerFunc) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		body, err := rpc.ReadBody(r)
		if err != nil {
			refuse(w, err)
			return
		}
		var req api.SessionRequest
		if !Forwarded(r.Context()) && json.Unmarshal(body, &req) == nil {
			if _, ok := findLink(state(), req.Code, time.Now()); !ok && g.failures.add(addressOf(r), time.Now()) {
				refuse(w, api.Errorf(api.CodeRateLimited, "wait, and try again with a new login link",
					"too many failed logins from %s", addressOf(r)))
				return
			}
		}
		r = r.WithContext(r.Context())
		r.Body = io.NopCloser(bytes.NewReader(body))
		next(w, r)
	}
}
