package agent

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

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/cluster"
)

func decodeAs[T any](u *remoteUser, route api.Route, body string) (value T) {
	u.t.Helper()
	must(u.t, json.Unmarshal([]byte(u.want(http.StatusOK, route, body)), &value))
	return value
}

func codeRequest(code string) string { return fmt.Sprintf(`{"code":%q}`, code) }

// openSession returns the caller that a login link makes.
func (h *testHost) openSession(link api.LoginLink) *remoteUser {
	h.t.Helper()
	return h.as(decodeAs[api.Session](h.as(""), api.RouteSessionCreate, codeRequest(link.Code)).Token)
}

func TestLoginLinkWorksOnce(t *testing.T) {
	t.Parallel()
	l, hosts := newCluster(t, 2)
	h := l.followers()[0]
	link, err := h.LoginLink(t.Context(), api.LoginLinkRequest{})
	must(t, err)
	if want := "https://" + h.cfg.Advertise + "/#/login?code=" + link.Code; link.URL != want {
		t.Errorf("the link is %s, want %s", link.URL, want)
	}
	var state strings.Builder
	must(t, l.leader().node().store.State().Snapshot(&state))
	if strings.Contains(state.String(), link.Code[len(link.Code)-32:]) {
		t.Error("the state contains the secret of a link")
	}
	h.as(api.APITokenPrefix+link.Code[4:]).want(http.StatusUnauthorized, api.RouteWhoAmI, "")
	h.as("").want(http.StatusForbidden, api.RouteSessionCreate, codeRequest(link.Code[:len(link.Code)-16]+strings.Repeat("0", 16)))

	var opened atomic.Int32
	var session api.Session
	var all sync.WaitGroup
	for i := range 8 {
		all.Go(func() {
			if status, text := hosts[i%2].as("").call(api.RouteSessionCreate, codeRequest(link.Code)); status == http.StatusOK && opened.Add(1) == 1 {
				_ = json.Unmarshal([]byte(text), &session)
			}
		})
	}
	if all.Wait(); opened.Load() != 1 {
		t.Fatalf("the link opened %d sessions", opened.Load())
	}
	me, err := h.WhoAmI(t.Context())
	must(t, err)
	u := h.as(session.Token)
	if id := decodeAs[api.Identity](u, api.RouteWhoAmI, ""); id.User != me.User || id.Role != cluster.RoleAdmin || id.Project != "" {
		t.Errorf("the session is %+v", id)
	}
	u.want(http.StatusForbidden, api.RouteScript.With(101, "start"), "{}")
	u.want(http.StatusForbidden, api.RouteRecover, "{}")
	u.want(http.StatusOK, api.RouteProjectCreate, `{"name":"acme"}`)
	eventually(t, "the timeline names the user", func() error {
		events := decodeAs[api.EventPage](u, api.RouteEvents, "").Events
		for _, action := range []string{"create a login link", "log in with a login link", "create a project"} {
			if !slices.ContainsFunc(events, func(e api.Event) bool { return e.User == me.User && strings.HasPrefix(e.Message, action) }) {
				return fmt.Errorf("no event %q in %+v", action, events)
			}
		}
		return nil
	})
	if tokens := decodeAs[[]api.APIToken](u, api.RouteAPITokens, ""); len(tokens) != 1 || !tokens[0].Session {
		t.Errorf("an administrator sees %+v", tokens)
	}
	u.want(http.StatusOK, api.RouteSessionEnd, "")
	u.want(http.StatusUnauthorized, api.RouteWhoAmI, "")
}

func TestSessionFollowsItsCreator(t *testing.T) {
	t.Parallel()
	l, _ := newCluster(t, 2)
	h, ctx := l.followers()[0], t.Context()
	_, err := h.CreateProject(ctx, api.ProjectRequest{Name: "acme"})
	must(t, err)
	ann, olga := h.as(h.newUser("ann", cluster.RoleAdmin, "acme")), h.as(h.newUser("olga", cluster.RoleOperator, ""))
	admin := h.as(h.newUser("bob", cluster.RoleAdmin, ""))
	open := func(creator *remoteUser, body string) *remoteUser {
		t.Helper()
		link := decodeAs[api.LoginLink](creator, api.RouteLoginLinkCreate, body)
		if !strings.HasPrefix(link.URL, creator.url+"/") {
			t.Errorf("a caller of %s got the link %s", creator.url, link.URL)
		}
		return h.openSession(link)
	}
	for _, user := range []string{"bob", "nobody"} {
		ann.want(http.StatusForbidden, api.RouteLoginLinkCreate, `{"user":"`+user+`"}`)
		olga.want(http.StatusForbidden, api.RouteLoginLinkCreate, `{"user":"`+user+`"}`)
	}
	admin.want(http.StatusNotFound, api.RouteLoginLinkCreate, `{"user":"nobody"}`)
	ann.want(http.StatusOK, api.RouteSessionEnd, "") // her API token stays valid

	own, lent := open(ann, "{}"), open(admin, `{"user":"ann"}`)
	derived := open(own, "{}")
	for _, u := range []*remoteUser{own, lent, derived} {
		if id := decodeAs[api.Identity](u, api.RouteWhoAmI, ""); id.User != "ann" || id.Project != "acme" {
			t.Errorf("the session is %+v", id)
		}
		u.want(http.StatusForbidden, api.RouteHosts, "")
	}
	unused, stream := decodeAs[api.LoginLink](ann, api.RouteLoginLinkCreate, "{}"), derived.open(api.RouteEventStream, "")
	defer stream.Body.Close()
	must(t, h.RevokeAPIToken(ctx, api.APITokenID(ann.token)))
	_, _ = io.Copy(io.Discard, stream.Body) // returns when the agent ends the stream
	own.want(http.StatusUnauthorized, api.RouteWhoAmI, "")
	derived.want(http.StatusUnauthorized, api.RouteWhoAmI, "")
	h.as("").want(http.StatusForbidden, api.RouteSessionCreate, codeRequest(unused.Code))

	lent.want(http.StatusOK, api.RouteWhoAmI, "")
	_, err = h.SetUser(ctx, "bob", api.UserSetRequest{Role: new(cluster.RoleOperator)})
	must(t, err)
	lent.want(http.StatusUnauthorized, api.RouteWhoAmI, "")

	link, err := h.LoginLink(ctx, api.LoginLinkRequest{User: "olga"})
	must(t, err)
	fromSocket := h.openSession(link)
	fromSocket.want(http.StatusForbidden, api.RouteUsers, "")
	must(t, h.DeleteUser(ctx, "olga"))
	h.newUser("olga", cluster.RoleAdmin, "")
	fromSocket.want(http.StatusUnauthorized, api.RouteWhoAmI, "")
}

func TestLoginLinksAreRateLimited(t *testing.T) {
	t.Parallel()
	_, hosts := newCluster(t, 1)
	h := hosts[0]
	untilLimited := func(u *remoteUser, route api.Route, body string) {
		t.Helper()
		for range 500 {
			if status, _ := u.call(route, body); status == http.StatusTooManyRequests {
				return
			}
		}
		t.Errorf("%s has no rate limit", route)
	}
	untilLimited(h.as(h.newUser("vic", cluster.RoleViewer, "")), api.RouteLoginLinkCreate, "{}")
	untilLimited(h.as(""), api.RouteSessionCreate, codeRequest("guess"))
	link, err := h.LoginLink(t.Context(), api.LoginLinkRequest{})
	must(t, err)
	h.openSession(link).want(http.StatusOK, api.RouteWhoAmI, "")
}

func TestBrowsersReachThePort(t *testing.T) {
	t.Parallel()
	l, hosts := newCluster(t, 2)
	c, ctx := l.leader().create("web", 64<<20), t.Context()
	token := hosts[0].newUser("ann", cluster.RoleOperator, "")
	for _, h := range hosts { // one owns the container, and the other forwards
		u := h.as("")
		if page := u.want(http.StatusOK, "GET /", ""); !strings.Contains(page, "<title>") {
			t.Errorf("the page is %q", page)
		}
		for _, try := range []struct {
			origin, token string
			status        int
		}{
			{u.url, token, http.StatusSwitchingProtocols},
			{u.url, "wrong", http.StatusUnauthorized},
			{u.url + "0", token, http.StatusForbidden}, // a port that a container has published
			{"null", token, http.StatusForbidden},
		} {
			ws, res, err := websocket.Dial(ctx, u.url+api.RouteExec.With(c.ID).Path(), &websocket.DialOptions{
				HTTPClient: u.http, HTTPHeader: http.Header{"Origin": {try.origin}},
				Subprotocols: []string{"vzcluster", "bearer." + base64.RawURLEncoding.EncodeToString([]byte(try.token))},
			})
			if res == nil || res.StatusCode != try.status || err == nil && ws.Subprotocol() != "vzcluster" {
				t.Errorf("from %s through %s: %+v, %v", try.origin, h.cfg.Name, res, err)
			}
			if err == nil {
				_ = ws.CloseNow()
			}
		}
	}
	u := hosts[0].as("")
	u.url = "http://" + hosts[0].cfg.Advertise
	if text := u.want(http.StatusBadRequest, "GET /", ""); !strings.Contains(text, "https://") {
		t.Errorf("plain HTTP gets %q", text)
	}
}
