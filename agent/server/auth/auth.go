// Package auth is the middleware in front of every route. It authenticates the sender of a request by the socket, a
// host certificate, an API token or a session, checks the access that the route table requires, and sets rpc.Caller.
// What a request may contain belongs to package confine.
//
// The one rule for callers: a request that is proxied to another host must pass through Forward.
package auth

import (
	"cmp"
	"context"
	"encoding/json"
	"net/http"
	"strings"
	"sync/atomic"
	"time"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/agent/rpc"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/cluster/state"
	"github.com/vzcluster/vzcluster/cluster/trust"
)

// Cluster is the part of the store that knows hosts and API tokens.
type Cluster interface {
	State() *state.State
	Changed() <-chan struct{}
	Leader() (name string, mine bool)
	IsMember(name, key string) bool
	ReadCredential(ctx context.Context, id string) (cluster.Credential, error)
	CredentialTime() time.Time
}

// Observer wraps the handling of one request. The request carries its rpc.Caller, whose user is empty if
// authentication failed. Next writes the response, which may be a refusal. An unknown route has an empty route.Route.
type Observer func(route api.RouteInfo, w http.ResponseWriter, r *http.Request, next http.HandlerFunc)

// Middleware authenticates requests. Its zero value admits only the local socket.
type Middleware struct {
	member    atomic.Pointer[membership]
	failures  failureLimiter
	strangers strangerGate
	open      openRequests
}

// membership is what a Middleware needs to authenticate remote senders.
type membership struct {
	Cluster
	timeout time.Duration
	observe Observer
}

// Attach makes the guard accept the hosts and API tokens of a cluster. Timeout is how long a request with an API token
// waits for a leader. Observe, which may be nil, sees each request on every host that the request passes; see
// Forwarded.
func (g *Middleware) Attach(c Cluster, timeout time.Duration, observe Observer) {
	g.member.Store(&membership{c, timeout, observe})
}

// Wrap returns a handler that calls next only for senders who have the access that route requires.
func (g *Middleware) Wrap(route api.RouteInfo, next http.HandlerFunc) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		m := g.member.Load().forRoute(route.Route)
		r, foreign := fromBrowser(r)
		s, err := g.authenticate(m, r)
		if err = cmp.Or(foreign, err); err == nil {
			err = s.check(route.Access, r)
		}
		if err == nil {
			err = s.selectProject(r.URL.Query().Get("project"))
		}
		if err == nil {
			var done func()
			done, err = g.open.add(s, route)
			defer done()
		}
		r = s.mark(r)
		if s.host == "" { // a browser must not keep a user's data on its disk
			w.Header().Set("Cache-Control", "no-store")
			w.Header().Set("X-Content-Type-Options", "nosniff")
		}
		next := g.strangers.admit(s, w, r, next)
		serve := func(w http.ResponseWriter, r *http.Request) {
			switch {
			case err != nil:
				refuse(w, err)
			case s.Token != "" && mayStream(route, r):
				m.whileValid(s, w, r, next)
			case s.Token != "" && r.Body != http.NoBody:
				m.afterBody(s, w, r, next)
			default:
				next(w, r)
			}
		}
		if m == nil || m.observe == nil {
			serve(w, r)
			return
		}
		m.observe(route, w, r, serve)
	}
}

// mayStream reports whether a request or its response may have any size and take any time.
func mayStream(route api.RouteInfo, r *http.Request) bool {
	_, upload := route.Request.(api.MediaType)
	_, download := route.Response.(api.MediaType)
	if upload || download {
		return true
	}
	// The table has no types for a WebSocket and for the routes between agents, whose streams use these methods.
	return r.Method == http.MethodGet || r.Method == http.MethodPut
}

func refuse(w http.ResponseWriter, err error) {
	switch api.CodeOf(err) {
	case api.CodeUnauthenticated:
		w.Header().Set("WWW-Authenticate", `Bearer realm="vzcluster"`)
	case api.CodeRateLimited:
		w.Header().Set("Retry-After", retryAfter)
	}
	rpc.Respond(w, nil, err)
}

// authenticate finds the sender of r. A sender without any credential is no error, because some routes need none.
func (g *Middleware) authenticate(m *membership, r *http.Request) (s sender, err error) {
	s.Address = addressOf(r)
	// first, so that a token never gets the rights of its connection
	if _, present := r.Header["Authorization"]; present {
		return s, g.login(m, r, &s)
	}
	if local, ok := r.Context().Value(socketKey{}).(socketUser); ok {
		s.socket = true
		s.root = local.root
		s.User = local.name
		s.Role = cluster.RoleAdmin
		return s, nil
	}
	if r.TLS == nil || m == nil {
		return s, nil
	}
	name, key, certified := trust.PeerOf(*r.TLS)
	s.certified = certified
	if !certified || !m.IsMember(name, key) {
		return s, nil
	}
	s.host = name
	text := r.Header.Get(headerCaller)
	if text == "" && r.Header.Get(rpc.HeaderAgent) == "" {
		s.User = "host:" + name
		s.Role = cluster.RoleAdmin
		return s, nil
	}
	s.forwarded = true
	if err := json.Unmarshal([]byte(text), &s.origin); err != nil {
		return s, api.Errorf(api.CodeDenied, "check that all agents have the same version",
			"%s forwarded a request without its caller", name)
	}
	return s, nil
}

type senderKey struct{}

// mark returns a copy of r that carries s, without the headers that s may not set and without the API token.
func (s sender) mark(r *http.Request) *http.Request {
	r = r.WithContext(rpc.WithCaller(context.WithValue(r.Context(), senderKey{}, s), s.Caller))
	if s.host != "" {
		return rpc.WithPeer(r, s.host)
	}
	r.Header = r.Header.Clone()
	for _, name := range []string{"Authorization", headerCaller, rpc.HeaderHops, rpc.HeaderOrigin, rpc.HeaderAgent} {
		r.Header.Del(name)
	}
	return r
}

// headerCaller holds the origin of a forwarded request as JSON.
const headerCaller = "X-Vz-Caller"

// Forward adds the caller to a request that is about to be proxied to another host. Call it after the proxy has removed
// the hop-by-hop headers, because the client chooses those.
func Forward(out *http.Request) {
	s, _ := out.Context().Value(senderKey{}).(sender)
	s.Caller = rpc.CallerOf(out.Context())
	text, _ := json.Marshal(s.origin) // cannot fail
	out.Header.Set(headerCaller, string(text))
}

// Forwarded reports whether another host received the request from its caller, and passed it on.
func Forwarded(ctx context.Context) bool {
	s, _ := ctx.Value(senderKey{}).(sender)
	return s.forwarded
}

// Identity describes the caller of a request.
func Identity(ctx context.Context) api.Identity {
	s, _ := ctx.Value(senderKey{}).(sender)
	id := api.Identity{User: s.User, Role: s.Role, Address: s.Address, TokenID: s.Token, Expires: s.Expires}
	if s.Confined {
		id.Project = s.Project
	}
	return id
}

// bearer returns the API token in the request's Authorization header, or "".
func bearer(r *http.Request) string {
	scheme, token, _ := strings.Cut(r.Header.Get("Authorization"), " ")
	if !strings.EqualFold(scheme, "Bearer") {
		return ""
	}
	return strings.TrimSpace(token)
}
