package agent

import (
	"cmp"
	"context"
	"crypto/tls"
	"encoding/json"
	"io"
	"net/http"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/coder/websocket"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/agent/rpc"
	"github.com/vzcluster/vzcluster/cluster"
)

// remoteUser calls a host's port without a client certificate.
type remoteUser struct {
	t      *testing.T
	url    string
	token  string
	header http.Header
	http   *http.Client
}

func (h *testHost) as(token string) *remoteUser {
	transport := &http.Transport{TLSClientConfig: &tls.Config{InsecureSkipVerify: true, NextProtos: []string{"http/1.1"}}}
	h.t.Cleanup(transport.CloseIdleConnections)
	return &remoteUser{h.t, "https://" + h.cfg.Advertise, token, http.Header{}, &http.Client{Transport: transport}}
}

// newUser creates a user and returns an API token.
func (h *testHost) newUser(name string, role cluster.Role, project string) string {
	h.t.Helper()
	_, err := h.CreateUser(h.t.Context(), api.UserRequest{Name: name, Role: role, Project: project})
	must(h.t, err)
	token, err := h.CreateAPIToken(h.t.Context(), name, 0)
	must(h.t, err)
	return token.Token
}

func (u *remoteUser) open(route api.Route, body string) *http.Response {
	u.t.Helper()
	req, err := http.NewRequestWithContext(u.t.Context(), route.Method(), u.url+route.Path(), strings.NewReader(body))
	must(u.t, err)
	if req.Header = u.header.Clone(); u.token != "" {
		req.Header.Set("Authorization", "Bearer "+u.token)
	}
	res, err := u.http.Do(req)
	must(u.t, err)
	return res
}

func (u *remoteUser) call(route api.Route, body string) (status int, response string) {
	u.t.Helper()
	res := u.open(route, body)
	defer res.Body.Close()
	text, err := io.ReadAll(res.Body)
	must(u.t, err)
	return res.StatusCode, string(text)
}

// want checks the status of a response, where 200 stands for any success, and returns its body.
func (u *remoteUser) want(status int, route api.Route, body string) string {
	u.t.Helper()
	got, text := u.call(route, body)
	if got != status && (status != http.StatusOK || got/100 != 2) {
		u.t.Errorf("%s %s: status %d, want %d: %s", route, body, got, status, text)
	}
	return text
}

var placeholder = regexp.MustCompile(`\{[^}]*\}`)

// The requests name objects that do not exist and have an invalid body, so that admitted ones change nothing.
func TestEveryRouteAsEveryRole(t *testing.T) {
	t.Parallel()
	l, hosts := newCluster(t, 2)
	h := hosts[0]
	_, err := h.CreateProject(t.Context(), api.ProjectRequest{Name: "acme"})
	must(t, err)
	tokens := map[string]string{"nobody": "", "revoked": h.newUser("revoked", cluster.RoleAdmin, "")}
	for _, role := range []cluster.Role{cluster.RoleAdmin, cluster.RoleOperator, cluster.RoleViewer} {
		tokens[string(role)] = h.newUser(string(role), role, "")
		tokens["acme-"+string(role)] = h.newUser("acme-"+string(role), role, "acme")
	}
	expired, err := h.CreateAPIToken(t.Context(), "admin", time.Millisecond)
	must(t, err)
	must(t, h.RevokeAPIToken(t.Context(), api.APITokenID(tokens["revoked"])))
	tokens["expired"], tokens["malformed"] = expired.Token, "secret"
	tokens["wrong"] = tokens["admin"][:len(tokens["admin"])-16] + strings.Repeat("0", 16)
	invalid := []string{"revoked", "expired", "malformed", "wrong"}

	const users = "admin operator viewer acme-admin acme-operator acme-viewer"
	admitted := map[api.Access]string{
		api.Public: users + " nobody", api.TokenHolder: users + " nobody", api.ProjectViewer: users,
		api.ProjectOperator: "admin operator acme-admin acme-operator", api.ProjectAdmin: "admin operator acme-admin",
		api.ClusterViewer: "admin operator viewer", api.ClusterOperator: "admin operator", api.ClusterAdmin: "admin", api.RootOnly: "admin",
	}
	for _, host := range []*testHost{l.leader(), l.followers()[0]} {
		for name, token := range tokens {
			u := host.as(token)
			for _, info := range api.Routes() {
				allowed := slices.Contains(strings.Fields(admitted[info.Access]), name)
				if allowed && info.Route.Method() == http.MethodPost && info.Request == nil && !placeholder.MatchString(string(info.Route)) {
					continue // nothing in the request could make it fail
				}
				route := api.Route(placeholder.ReplaceAllString(string(info.Route), "no_such"))
				res := u.open(route, "not JSON")
				if res.ContentLength >= 0 {
					_, _ = io.Copy(io.Discard, res.Body) // keeps the connection
				}
				res.Body.Close()
				want := []int{http.StatusForbidden}
				if slices.Contains(invalid, name) {
					want = []int{http.StatusUnauthorized, http.StatusTooManyRequests}
				} else if name == "nobody" {
					want = []int{http.StatusUnauthorized}
				}
				refused := slices.Contains([]int{http.StatusUnauthorized, http.StatusForbidden, http.StatusTooManyRequests}, res.StatusCode)
				if allowed && refused || !allowed && !slices.Contains(want, res.StatusCode) {
					t.Errorf("%s as %s on %s: status %d, want allowed = %v", info.Route, name, host.cfg.Name, res.StatusCode, allowed)
				}
				if (res.StatusCode == http.StatusUnauthorized) != (res.Header.Get("WWW-Authenticate") != "") {
					t.Errorf("%s as %s: status %d with WWW-Authenticate %q", info.Route, name, res.StatusCode, res.Header.Get("WWW-Authenticate"))
				}
			}
		}
	}
}

func TestForwardingHeadersCannotBeForged(t *testing.T) {
	t.Parallel()
	l, hosts := newCluster(t, 2)
	_, err := hosts[0].CreateProject(t.Context(), api.ProjectRequest{Name: "acme"})
	must(t, err)
	hosts[0].create("secret", 64<<20)
	token := hosts[0].newUser("ann", cluster.RoleAdmin, "acme")
	for _, host := range []*testHost{l.leader(), l.followers()[0]} {
		u := host.as(token)
		u.header.Set("X-Vz-Caller", `{"user":"root","role":"admin"}`)
		u.header.Set(rpc.HeaderAgent, "host1/x")
		u.header.Set(rpc.HeaderHops, "9")
		u.want(http.StatusForbidden, api.RouteUsers, "")
		u.want(http.StatusNotFound, api.RouteContainer.With(101), "")
		u.header.Set("Connection", "X-Vz-Caller, X-Vz-Agent") // asks a proxy to drop them
		u.want(http.StatusNotFound, api.RouteContainer.With(101), "")
		u.want(http.StatusForbidden, api.RouteContainers+"?project=default", "")
		var id api.Identity
		must(t, json.Unmarshal([]byte(u.want(http.StatusOK, api.RouteWhoAmI, "")), &id))
		if id.User != "ann" || id.Project != "acme" || !strings.HasPrefix(id.Address, "127.") {
			t.Errorf("whoami returned %+v", id)
		}
		u.token = ""
		u.want(http.StatusUnauthorized, api.RouteUsers, "")
	}
}

func TestTokensShowNoSecrets(t *testing.T) {
	t.Parallel()
	_, hosts := newCluster(t, 1)
	h := hosts[0]
	token := h.newUser("ann", cluster.RoleAdmin, "")
	h.token(time.Hour)
	for _, route := range []api.Route{api.RouteTokens, api.RouteAPITokens, api.RouteUsers} {
		if text := h.as(token).want(http.StatusOK, route, ""); regexp.MustCompile(`[0-9a-f]{64}`).MatchString(text) {
			t.Errorf("%s returned a hash or a secret: %s", route, text)
		}
	}
	var state strings.Builder
	must(t, h.node().store.State().Snapshot(&state))
	if strings.Contains(state.String(), token[len(token)-32:]) {
		t.Error("the state contains the secret of an API token")
	}
	if id, err := h.WhoAmI(t.Context()); err != nil || id.User == "" || id.Address != "local" || id.Role != cluster.RoleAdmin {
		t.Errorf("whoami on the socket returned %+v, %v", id, err)
	}
}

func TestLosingRightsEndsSessions(t *testing.T) {
	t.Parallel()
	l, hosts := newCluster(t, 2)
	h, ctx := l.leader(), t.Context()
	c := h.create("web", 64<<20)
	for name, withdraw := range map[string]func(token string) error{
		"revoked": func(token string) error { return h.RevokeAPIToken(ctx, api.APITokenID(token)) },
		"removed": func(string) error { return h.DeleteUser(ctx, "removed") },
		"demoted": func(string) error {
			_, err := h.SetUser(ctx, "demoted", api.UserSetRequest{Role: new(cluster.RoleViewer)})
			return err
		},
	} {
		token := h.newUser(name, cluster.RoleOperator, "")
		var sessions []*websocket.Conn
		for _, host := range hosts { // one owns the container, and the other forwards
			sessions = append(sessions, host.as(token).startCat(c.ID))
		}
		must(t, withdraw(token))
		want := cmp.Or(map[string]int{"demoted": http.StatusForbidden}[name], http.StatusUnauthorized)
		for i, host := range hosts {
			host.as(token).want(want, api.RouteExec.With(c.ID), "")
			wait, cancel := context.WithTimeout(ctx, waitTimeout)
			for err := error(nil); err == nil; {
				_, _, err = sessions[i].Read(wait)
			}
			if wait.Err() != nil {
				t.Errorf("the session of the %s user through %s stayed open", name, host.cfg.Name)
			}
			cancel()
		}
	}
}

// startCat opens an exec session, and returns once its command has echoed some input.
func (u *remoteUser) startCat(id int) *websocket.Conn {
	u.t.Helper()
	ctx := u.t.Context()
	options := &websocket.DialOptions{HTTPClient: u.http, HTTPHeader: http.Header{"Authorization": {"Bearer " + u.token}}}
	ws, _, err := websocket.Dial(ctx, u.url+api.RouteExec.With(id).Path(), options)
	must(u.t, err)
	u.t.Cleanup(func() { _ = ws.CloseNow() })
	must(u.t, ws.Write(ctx, websocket.MessageText, []byte(`{"args":["cat"]}`)))
	must(u.t, ws.Write(ctx, websocket.MessageBinary, []byte{api.ExecStdin, 'x'}))
	for {
		_, message, err := ws.Read(ctx)
		must(u.t, err)
		if message[0] == api.ExecStdout {
			return ws
		}
	}
}
