package server_test

import (
	"cmp"
	"context"
	"encoding/json"
	"io"
	"net/http"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/coder/websocket"

	"github.com/vzcluster/vzcluster/agent/agenttest"
	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/agent/rpc"
	"github.com/vzcluster/vzcluster/cluster"
)

var placeholder = regexp.MustCompile(`\{[^}]*\}`)

// The requests name objects that do not exist and have an invalid body, so that admitted ones change nothing.
func TestEveryRouteAsEveryRole(t *testing.T) {
	t.Parallel()
	l, hosts := agenttest.NewCluster(t, 2)
	h := hosts[0]
	_, err := h.CreateProject(t.Context(), api.ProjectRequest{Name: "acme"})
	agenttest.Must(t, err)
	tokens := map[string]string{"nobody": "", "revoked": h.NewUser("revoked", cluster.RoleAdmin, "")}
	for _, role := range []cluster.Role{cluster.RoleAdmin, cluster.RoleOperator, cluster.RoleViewer} {
		tokens[string(role)] = h.NewUser(string(role), role, "")
		tokens["acme-"+string(role)] = h.NewUser("acme-"+string(role), role, "acme")
	}
	expired, err := h.CreateAPIToken(t.Context(), "admin", time.Millisecond)
	agenttest.Must(t, err)
	agenttest.Must(t, h.RevokeAPIToken(t.Context(), api.APITokenID(tokens["revoked"])))
	tokens["expired"], tokens["malformed"] = expired.Token, "secret"
	tokens["wrong"] = tokens["admin"][:len(tokens["admin"])-16] + strings.Repeat("0", 16)
	invalid := []string{"revoked", "expired", "malformed", "wrong"}

	const users = "admin operator viewer acme-admin acme-operator acme-viewer"
	admitted := map[api.Access]string{
		api.Public: users + " nobody", api.TokenHolder: users + " nobody", api.ProjectViewer: users,
		api.ProjectUser:     "admin operator acme-admin acme-operator",
		api.ProjectOperator: "admin operator acme-admin acme-operator", api.ProjectAdmin: "admin operator acme-admin",
		api.ClusterViewer: "admin operator viewer", api.ClusterOperator: "admin operator", api.ClusterAdmin: "admin",
		api.RootOnly: "admin",
	}
	for _, host := range []*agenttest.Host{l.Leader(), l.Followers()[0]} {
		for name, token := range tokens {
			u := host.As(token)
			for _, info := range api.Routes() {
				allowed := slices.Contains(strings.Fields(admitted[info.Access]), name)
				if allowed && info.Route.Method() == http.MethodPost && info.Request == nil &&
					!placeholder.MatchString(string(info.Route)) {
					continue // nothing in the request could make it fail
				}
				route := api.Route(placeholder.ReplaceAllString(string(info.Route), "no_such"))
				res := u.Open(route, "not JSON")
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
				refused := slices.Contains([]int{
					http.StatusUnauthorized, http.StatusForbidden, http.StatusTooManyRequests,
				}, res.StatusCode)
				if allowed && refused || !allowed && !slices.Contains(want, res.StatusCode) {
					t.Errorf("%s as %s on %s: status %d, want allowed = %v", info.Route, name, host.Config.Name,
						res.StatusCode, allowed)
				}
				if (res.StatusCode == http.StatusUnauthorized) != (res.Header.Get("WWW-Authenticate") != "") {
					t.Errorf("%s as %s: status %d with WWW-Authenticate %q", info.Route, name, res.StatusCode,
						res.Header.Get("WWW-Authenticate"))
				}
			}
		}
	}
}

func TestForwardingHeadersCannotBeForged(t *testing.T) {
	t.Parallel()
	l, hosts := agenttest.NewCluster(t, 2)
	_, err := hosts[0].CreateProject(t.Context(), api.ProjectRequest{Name: "acme"})
	agenttest.Must(t, err)
	hosts[0].Run("secret", 64<<20)
	token := hosts[0].NewUser("ann", cluster.RoleAdmin, "acme")
	for _, host := range []*agenttest.Host{l.Leader(), l.Followers()[0]} {
		u := host.As(token)
		u.Header.Set("X-Vz-Caller", `{"user":"root","role":"admin"}`)
		u.Header.Set(rpc.HeaderAgent, "host1/x")
		u.Header.Set(rpc.HeaderHops, "9")
		u.Want(http.StatusForbidden, api.RouteUsers, "")
		u.Want(http.StatusNotFound, api.RouteContainer.With(101), "")
		u.Header.Set("Connection", "X-Vz-Caller, X-Vz-Agent") // asks a proxy to drop them
		u.Want(http.StatusNotFound, api.RouteContainer.With(101), "")
		u.Want(http.StatusForbidden, api.RouteContainers+"?project=default", "")
		var id api.Identity
		agenttest.Must(t, json.Unmarshal([]byte(u.Want(http.StatusOK, api.RouteWhoAmI, "")), &id))
		if id.User != "ann" || id.Project != "acme" || !strings.HasPrefix(id.Address, "127.") {
			t.Errorf("whoami returned %+v", id)
		}
		u.Token = ""
		u.Want(http.StatusUnauthorized, api.RouteUsers, "")
	}
}

func TestTokensShowNoSecrets(t *testing.T) {
	t.Parallel()
	_, hosts := agenttest.NewCluster(t, 1)
	h := hosts[0]
	token := h.NewUser("ann", cluster.RoleAdmin, "")
	h.JoinToken(time.Hour)
	for _, route := range []api.Route{api.RouteTokens, api.RouteAPITokens, api.RouteUsers} {
		if text := h.As(token).Want(http.StatusOK, route, ""); regexp.MustCompile(`[0-9a-f]{64}`).MatchString(text) {
			t.Errorf("%s returned a hash or a secret: %s", route, text)
		}
	}
	var state strings.Builder
	agenttest.Must(t, h.Node().Store.State().Snapshot(&state))
	if strings.Contains(state.String(), token[len(token)-32:]) {
		t.Error("the state contains the secret of an API token")
	}
	if id, err := h.WhoAmI(t.Context()); err != nil || id.User == "" || id.Address != "local" ||
		id.Role != cluster.RoleAdmin {
		t.Errorf("whoami on the socket returned %+v, %v", id, err)
	}
}

func TestLosingRightsEndsSessions(t *testing.T) {
	t.Parallel()
	l, hosts := agenttest.NewCluster(t, 2)
	h, ctx := l.Leader(), t.Context()
	c := h.Run("web", 64<<20)
	for name, withdraw := range map[string]func(token string) error{
		"revoked": func(token string) error { return h.RevokeAPIToken(ctx, api.APITokenID(token)) },
		"removed": func(string) error { return h.DeleteUser(ctx, "removed") },
		"demoted": func(string) error {
			_, err := h.SetUser(ctx, "demoted", api.UserSetRequest{Role: new(cluster.RoleViewer)})
			return err
		},
	} {
		token := h.NewUser(name, cluster.RoleOperator, "")
		var sessions []*websocket.Conn
		for _, host := range hosts { // one owns the container, and the other forwards
			sessions = append(sessions, startCat(host.As(token), c.ID))
		}
		agenttest.Must(t, withdraw(token))
		want := cmp.Or(map[string]int{"demoted": http.StatusForbidden}[name], http.StatusUnauthorized)
		for i, host := range hosts {
			host.As(token).Want(want, api.RouteExec.With(c.ID), "")
			wait, cancel := context.WithTimeout(ctx, agenttest.WaitTimeout)
			for err := error(nil); err == nil; {
				_, _, err = sessions[i].Read(wait)
			}
			if wait.Err() != nil {
				t.Errorf("the session of the %s user through %s stayed open", name, host.Config.Name)
			}
			cancel()
		}
	}
}

// startCat opens an exec session, and returns once its command has echoed some input.
func startCat(u *agenttest.User, id int) *websocket.Conn {
	u.T.Helper()
	ctx := u.T.Context()
	options := &websocket.DialOptions{
		HTTPClient: u.HTTP, HTTPHeader: http.Header{"Authorization": {"Bearer " + u.Token}},
	}
	ws, _, err := websocket.Dial(ctx, u.URL+api.RouteExec.With(id).Path(), options)
	agenttest.Must(u.T, err)
	u.T.Cleanup(func() { _ = ws.CloseNow() })
	agenttest.Must(u.T, ws.Write(ctx, websocket.MessageText, []byte(`{"args":["cat"]}`)))
	agenttest.Must(u.T, ws.Write(ctx, websocket.MessageBinary, []byte{api.ExecStdin, 'x'}))
	for {
		_, message, err := ws.Read(ctx)
		agenttest.Must(u.T, err)
		if message[0] == api.ExecStdout {
			return ws
		}
	}
}
