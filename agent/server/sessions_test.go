package server_test

import (
	"encoding/base64"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/coder/websocket"

	"github.com/vzcluster/vzcluster/agent/agenttest"
	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/cluster"
)

func decodeAs[T any](u *agenttest.User, route api.Route, body string) (value T) {
	u.T.Helper()
	agenttest.Must(u.T, json.Unmarshal([]byte(u.Want(http.StatusOK, route, body)), &value))
	return value
}

func codeRequest(code string) string { return fmt.Sprintf(`{"code":%q}`, code) }

// openSession returns the caller that a login link makes.
func openSession(h *agenttest.Host, link api.LoginLink) *agenttest.User {
	h.T.Helper()
	return h.As(decodeAs[api.Session](h.As(""), api.RouteSessionCreate, codeRequest(link.Code)).Token)
}

func TestLoginLinkWorksOnce(t *testing.T) {
	t.Parallel()
	l, hosts := agenttest.NewCluster(t, 2)
	h := l.Followers()[0]
	link, err := h.LoginLink(t.Context(), api.LoginLinkRequest{})
	agenttest.Must(t, err)
	if want := "https://" + h.Config.Advertise + "/#/login?code=" + link.Code; link.URL != want {
		t.Errorf("the link is %s, want %s", link.URL, want)
	}
	var state strings.Builder
	agenttest.Must(t, l.Leader().Node().Store.State().Snapshot(&state))
	if strings.Contains(state.String(), link.Code[len(link.Code)-32:]) {
		t.Error("the state contains the secret of a link")
	}
	h.As(api.APITokenPrefix+link.Code[4:]).Want(http.StatusUnauthorized, api.RouteWhoAmI, "")
	h.As("").Want(http.StatusForbidden, api.RouteSessionCreate,
		codeRequest(link.Code[:len(link.Code)-16]+strings.Repeat("0", 16)))

	var opened atomic.Int32
	var session api.Session
	var all sync.WaitGroup
	for i := range 8 {
		all.Go(func() {
			if status, text := hosts[i%2].As("").Call(api.RouteSessionCreate,
				codeRequest(link.Code)); status == http.StatusOK && opened.Add(1) == 1 {
				_ = json.Unmarshal([]byte(text), &session)
			}
		})
	}
	if all.Wait(); opened.Load() != 1 {
		t.Fatalf("the link opened %d sessions", opened.Load())
	}
	me, err := h.WhoAmI(t.Context())
	agenttest.Must(t, err)
	u := h.As(session.Token)
	if id := decodeAs[api.Identity](u, api.RouteWhoAmI, ""); id.User != me.User || id.Role != cluster.RoleAdmin ||
		id.Project != "" {
		t.Errorf("the session is %+v", id)
	}
	u.Want(http.StatusForbidden, api.RouteScript.With(101, "start"), "{}")
	u.Want(http.StatusForbidden, api.RouteRecover, "{}")
	u.Want(http.StatusOK, api.RouteProjectCreate, `{"name":"acme"}`)
	agenttest.Eventually(t, "the timeline names the user", func() error {
		events := decodeAs[api.EventPage](u, api.RouteEvents, "").Events
		for _, action := range []string{"create a login link", "log in with a login link", "create project acme"} {
			if !slices.ContainsFunc(events,
				func(e api.Event) bool { return e.User == me.User && strings.HasSuffix(e.Message, action) }) {
				return fmt.Errorf("no event %q in %+v", action, events)
			}
		}
		return nil
	})
	if tokens := decodeAs[[]api.APIToken](u, api.RouteAPITokens, ""); len(tokens) != 1 || !tokens[0].Session {
		t.Errorf("an administrator sees %+v", tokens)
	}
	u.Want(http.StatusOK, api.RouteSessionEnd, "")
	u.Want(http.StatusUnauthorized, api.RouteWhoAmI, "")
}

func TestSessionFollowsItsCreator(t *testing.T) {
	t.Parallel()
	l, _ := agenttest.NewCluster(t, 2)
	h, ctx := l.Followers()[0], t.Context()
	_, err := h.CreateProject(ctx, api.ProjectRequest{Name: "acme"})
	agenttest.Must(t, err)
	ann, olga := h.As(h.NewUser("ann", cluster.RoleAdmin, "acme")), h.As(h.NewUser("olga", cluster.RoleOperator, ""))
	admin := h.As(h.NewUser("bob", cluster.RoleAdmin, ""))
	open := func(creator *agenttest.User, body string) *agenttest.User {
		t.Helper()
		link := decodeAs[api.LoginLink](creator, api.RouteLoginLinkCreate, body)
		if !strings.HasPrefix(link.URL, creator.URL+"/") {
			t.Errorf("a caller of %s got the link %s", creator.URL, link.URL)
		}
		return openSession(h, link)
	}
	for _, user := range []string{"bob", "nobody"} {
		ann.Want(http.StatusForbidden, api.RouteLoginLinkCreate, `{"user":"`+user+`"}`)
		olga.Want(http.StatusForbidden, api.RouteLoginLinkCreate, `{"user":"`+user+`"}`)
	}
	admin.Want(http.StatusNotFound, api.RouteLoginLinkCreate, `{"user":"nobody"}`)
	ann.Want(http.StatusOK, api.RouteSessionEnd, "") // her API token stays valid

	own, lent := open(ann, "{}"), open(admin, `{"user":"ann"}`)
	derived := open(own, "{}")
	for _, u := range []*agenttest.User{own, lent, derived} {
		if id := decodeAs[api.Identity](u, api.RouteWhoAmI, ""); id.User != "ann" || id.Project != "acme" {
			t.Errorf("the session is %+v", id)
		}
		u.Want(http.StatusForbidden, api.RouteHosts, "")
	}
	unused, stream := decodeAs[api.LoginLink](ann, api.RouteLoginLinkCreate,
		"{}"), derived.Open(api.RouteEventStream, "")
	defer stream.Body.Close()
	agenttest.Must(t, h.RevokeAPIToken(ctx, api.APITokenID(ann.Token)))
	_, _ = io.Copy(io.Discard, stream.Body) // returns when the agent ends the stream
	own.Want(http.StatusUnauthorized, api.RouteWhoAmI, "")
	derived.Want(http.StatusUnauthorized, api.RouteWhoAmI, "")
	h.As("").Want(http.StatusForbidden, api.RouteSessionCreate, codeRequest(unused.Code))

	lent.Want(http.StatusOK, api.RouteWhoAmI, "")
	_, err = h.SetUser(ctx, "bob", api.UserSetRequest{Role: new(cluster.RoleOperator)})
	agenttest.Must(t, err)
	lent.Want(http.StatusUnauthorized, api.RouteWhoAmI, "")

	link, err := h.LoginLink(ctx, api.LoginLinkRequest{User: "olga"})
	agenttest.Must(t, err)
	fromSocket := openSession(h, link)
	fromSocket.Want(http.StatusForbidden, api.RouteUsers, "")
	agenttest.Must(t, h.DeleteUser(ctx, "olga"))
	h.NewUser("olga", cluster.RoleAdmin, "")
	fromSocket.Want(http.StatusUnauthorized, api.RouteWhoAmI, "")
}

func TestLoginLinksAreRateLimited(t *testing.T) {
	t.Parallel()
	_, hosts := agenttest.NewCluster(t, 1)
	h := hosts[0]
	untilLimited := func(u *agenttest.User, route api.Route, body string) {
		t.Helper()
		for range 500 {
			if status, _ := u.Call(route, body); status == http.StatusTooManyRequests {
				return
			}
		}
		t.Errorf("%s has no rate limit", route)
	}
	untilLimited(h.As(h.NewUser("vic", cluster.RoleViewer, "")), api.RouteLoginLinkCreate, "{}")
	untilLimited(h.As(""), api.RouteSessionCreate, codeRequest("guess"))
	link, err := h.LoginLink(t.Context(), api.LoginLinkRequest{})
	agenttest.Must(t, err)
	openSession(h, link).Want(http.StatusOK, api.RouteWhoAmI, "")
}

func TestBrowsersReachThePort(t *testing.T) {
	t.Parallel()
	l, hosts := agenttest.NewCluster(t, 2)
	c, ctx := l.Leader().Run("web", 64<<20), t.Context()
	token := hosts[0].NewUser("ann", cluster.RoleOperator, "")
	for _, h := range hosts { // one owns the container, and the other forwards
		u := h.As("")
		if page := u.Want(http.StatusOK, "GET /", ""); !strings.Contains(page, "<title>") {
			t.Errorf("the page is %q", page)
		}
		for _, try := range []struct {
			origin, token string
			status        int
		}{
			{u.URL, token, http.StatusSwitchingProtocols},
			{u.URL, "wrong", http.StatusUnauthorized},
			{u.URL + "0", token, http.StatusForbidden}, // a port that a container has published
			{"null", token, http.StatusForbidden},
		} {
			ws, res, err := websocket.Dial(ctx, u.URL+api.RouteExec.With(c.ID).Path(), &websocket.DialOptions{
				HTTPClient: u.HTTP, HTTPHeader: http.Header{"Origin": {try.origin}},
				Subprotocols: []string{
					"vzcluster", "bearer." + base64.RawURLEncoding.EncodeToString([]byte(try.token)),
				},
			})
			if res == nil || res.StatusCode != try.status || err == nil && ws.Subprotocol() != "vzcluster" {
				t.Errorf("from %s through %s: %+v, %v", try.origin, h.Config.Name, res, err)
			}
			if err == nil {
				_ = ws.CloseNow()
			}
		}
	}
	u := hosts[0].As("")
	u.URL = "http://" + hosts[0].Config.Advertise
	if text := u.Want(http.StatusBadRequest, "GET /", ""); !strings.Contains(text, "https://") {
		t.Errorf("plain HTTP gets %q", text)
	}
}
