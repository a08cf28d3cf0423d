package server_test

import (
	"context"
	"crypto/tls"
	"encoding/json"
	"encoding/pem"
	"net/http"
	"net/http/httptest"
	"net/url"
	"os"
	"os/exec"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/oauth2-proxy/mockoidc"
	"github.com/pquerna/otp/totp"

	"github.com/vzcluster/vzcluster/agent/agenttest"
	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/runtime/testenv"
)

const annsPassword = "the first password"

func toJSON(value any) string {
	text, _ := json.Marshal(value)
	return string(text)
}

// withAnn creates the user ann, a viewer in project acme who has a password, and returns her API token.
func withAnn(h *agenttest.Host) string {
	_, err := h.CreateProject(h.T.Context(), api.ProjectRequest{Name: "acme"})
	agenttest.Must(h.T, err)
	token := h.NewUser("ann", cluster.RoleViewer, "acme")
	agenttest.Must(h.T, h.SetPassword(h.T.Context(), "ann", annsPassword))
	return token
}

func logIn(h *agenttest.Host, req api.PasswordLogin) api.Session {
	h.T.Helper()
	return decodeAs[api.Session](h.As(""), api.RoutePasswordLogin, toJSON(req))
}

// wantNoSecrets looks for secrets in what an administrator can read about logins.
func wantNoSecrets(h *agenttest.Host, secrets ...string) {
	h.T.Helper()
	admin := h.As(h.NewUser("auditor", cluster.RoleAdmin, ""))
	for _, route := range []api.Route{
		api.RouteEvents, api.RouteUsers, api.RouteAPITokens, api.RouteOIDC, api.RouteDiagnostics.With(h.Config.Name),
	} {
		_, text := admin.Call(route, "")
		for _, secret := range append(secrets, "argon2") {
			if strings.Contains(text, secret) {
				h.T.Errorf("%s shows the secret %q", route, secret)
			}
		}
	}
}

func TestPasswordAndTOTP(t *testing.T) {
	t.Parallel()
	l, hosts := agenttest.NewCluster(t, 2)
	h := l.Followers()[0]
	token := h.As(withAnn(h))
	req := api.PasswordLogin{User: "ann", Password: annsPassword}
	ann, other := h.As(logIn(h, req).Token), h.As(logIn(h, req).Token)
	if id := decodeAs[api.Identity](ann, api.RouteWhoAmI, ""); id.Project != "acme" ||
		time.Until(id.Expires) > 12*time.Hour {
		t.Errorf("the session is %+v", id)
	}

	req.Password = "the second password"
	ann.Want(http.StatusForbidden, api.RouteAccountPassword, toJSON(api.PasswordChange{Old: "no", New: req.Password}))
	ann.Want(http.StatusBadRequest, api.RouteAccountPassword, toJSON(api.PasswordChange{Old: annsPassword, New: "a"}))
	ann.Want(http.StatusOK, api.RouteAccountPassword, toJSON(api.PasswordChange{Old: annsPassword, New: req.Password}))
	other.Want(http.StatusUnauthorized, api.RouteWhoAmI, "")
	token.Want(http.StatusOK, api.RouteWhoAmI, "")

	seed := decodeAs[api.TOTPSeed](ann, api.RouteAccountTOTPSeed, "").Seed
	now := time.Now()
	code, _ := totp.GenerateCode(seed, now)
	ann.Want(http.StatusForbidden, api.RouteAccountTOTP, toJSON(api.TOTPRequest{Seed: seed, Code: code}))
	ann.Want(http.StatusOK, api.RouteAccountTOTP,
		toJSON(api.TOTPRequest{Password: req.Password, Seed: seed, Code: code}))
	if text := h.As("").Want(http.StatusForbidden, api.RoutePasswordLogin, toJSON(req)); !strings.Contains(text,
		string(api.CodeTOTPRequired)) {
		t.Errorf("a login without a code: %s", text)
	}
	req.Code, _ = totp.GenerateCode(seed, now.Add(30*time.Second))
	var opened atomic.Int32
	var all sync.WaitGroup
	for i := range 4 {
		all.Go(func() {
			if status, _ := hosts[i%2].As("").Call(api.RoutePasswordLogin, toJSON(req)); status == http.StatusOK {
				opened.Add(1)
			}
		})
	}
	if all.Wait(); opened.Load() != 1 {
		t.Errorf("one code opened %d sessions", opened.Load())
	}
	if text := ann.Want(http.StatusOK, api.RouteAccount, ""); !strings.Contains(text, `"has_totp":true`) ||
		strings.Contains(text, seed) {
		t.Errorf("the account is %s", text)
	}
	wantNoSecrets(h, annsPassword, req.Password, seed)
	if text := token.Want(http.StatusOK, api.RouteEvents, ""); !strings.Contains(text, "change one's own password") {
		t.Errorf("the timeline lacks the new password: %s", text)
	}
	agenttest.Must(t, h.RemoveTOTP(t.Context(), "ann"))
	logIn(h, api.PasswordLogin{User: "ann", Password: req.Password})
}

func TestGuessingIsLimitedAcrossHosts(t *testing.T) {
	t.Parallel()
	_, hosts := agenttest.NewCluster(t, 2)
	withAnn(hosts[0])
	right := api.PasswordLogin{User: "ann", Password: annsPassword}
	device := logIn(hosts[0], right).Device
	for i := range 11 {
		want := http.StatusForbidden
		if i == 10 {
			want = http.StatusTooManyRequests
		}
		var answers []string
		for _, user := range []string{"ann", "nobody"} {
			text := hosts[i%2].As("").Want(want, api.RoutePasswordLogin, toJSON(api.PasswordLogin{User: user}))
			text, _, _ = strings.Cut(text, "try again in")
			answers = append(answers, text)
		}
		if answers[0] != answers[1] {
			t.Errorf("guess %d shows which user exists: %q", i, answers)
		}
	}
	hosts[1].As("").Want(http.StatusTooManyRequests, api.RoutePasswordLogin, toJSON(right))
	right.Device = device
	logIn(hosts[1], right)
	right.Password = "wrong"
	hosts[1].As("").Want(http.StatusForbidden, api.RoutePasswordLogin, toJSON(right))
	_, err := hosts[1].Users(t.Context())
	agenttest.Must(t, err) // the socket is not affected
}

func TestOwnTokens(t *testing.T) {
	t.Parallel()
	_, hosts := agenttest.NewCluster(t, 1)
	h := hosts[0]
	token, bob := h.As(withAnn(h)), h.As(h.NewUser("bob", cluster.RoleViewer, "acme"))
	ann := h.As(logIn(h, api.PasswordLogin{User: "ann", Password: annsPassword}).Token)
	days := func(n time.Duration) string {
		return toJSON(api.APITokenRequest{TTL: api.Duration(n * 24 * time.Hour)})
	}
	ann.Want(http.StatusBadRequest, api.RouteAccountTokenCreate, days(366))
	token.Want(http.StatusBadRequest, api.RouteAccountTokenCreate, days(91))
	year := decodeAs[api.APIToken](ann, api.RouteAccountTokenCreate, days(365))
	child := h.As(decodeAs[api.APIToken](token, api.RouteAccountTokenCreate, "").Token)
	child.Want(http.StatusOK, api.RouteWhoAmI, "")

	bob.Want(http.StatusNotFound, api.RouteAccountTokenRevoke.With(year.ID), "")
	bob.Want(http.StatusBadRequest, api.RouteAccountPassword, toJSON(api.PasswordChange{New: annsPassword}))
	ann.Want(http.StatusOK, api.RouteAccountTokenRevoke.With(api.APITokenID(token.Token)), "")
	ann.Want(http.StatusOK, api.RouteSessionEnd, "")
	child.Want(http.StatusUnauthorized, api.RouteWhoAmI, "")
	if got := decodeAs[api.Account](h.As(year.Token), api.RouteAccount, "").Tokens; len(got) != 1 {
		t.Errorf("ann has the tokens %+v", got)
	}
	if _, err := h.CreateOwnToken(t.Context(), 0); api.CodeOf(err) != api.CodeUsage {
		t.Errorf("a token for a Unix user: %v", err)
	}
}

// identityProvider is an OpenID Connect provider that logs in the next user of its queue without a question.
type identityProvider struct {
	*mockoidc.MockOIDC
	browser *http.Client
}

// withProvider starts a provider, and maps its group /acme/staff to the operators of project acme.
func withProvider(h *agenttest.Host) identityProvider {
	t := h.T
	mock, err := mockoidc.NewServer(nil)
	agenttest.Must(t, err)
	server := httptest.NewTLSServer(nil) // only for its certificate and its client
	server.Close()
	listener, err := tls.Listen("tcp", "127.0.0.1:0", server.TLS)
	agenttest.Must(t, err)
	agenttest.Must(t, mock.Start(listener, server.TLS.Clone()))
	t.Cleanup(func() { _ = mock.Server.Close() })
	_, err = h.SetOIDC(t.Context(), api.OIDCRequest{Secret: &mock.ClientSecret, OIDCClient: cluster.OIDCClient{
		Issuer: mock.Issuer(), ClientID: mock.ClientID, Title: "Example ID",
		CA: string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: server.Certificate().Raw})),
	}})
	agenttest.Must(t, err)
	_, err = h.MapGroup(t.Context(), "/acme/staff", api.GroupRequest{Role: cluster.RoleOperator, Project: "acme"})
	agenttest.Must(t, err)
	browser := server.Client()
	browser.CheckRedirect = func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse }
	return identityProvider{mock, browser}
}

// authorize starts a login of ann, and returns the request that finishes it. Tamper may change the query of the URL.
func (p identityProvider) authorize(h *agenttest.Host, group string, tamper func(url.Values)) api.OIDCLogin {
	h.T.Helper()
	req := api.OIDCStartRequest{RedirectURI: "http://127.0.0.1:17443/"}
	start := decodeAs[api.OIDCStart](h.As(""), api.RouteOIDCStart, toJSON(req))
	page, err := url.Parse(start.URL)
	agenttest.Must(h.T, err)
	query := page.Query()
	if query.Get("code_challenge_method") != "S256" || strings.Contains(start.URL, start.Verifier) {
		h.T.Errorf("the login page is %s", page)
	}
	if tamper != nil {
		tamper(query)
	}
	page.RawQuery = query.Encode()
	p.QueueUser(&mockoidc.MockUser{Subject: "1", PreferredUsername: "Ann", Groups: []string{"other", group}})
	res, err := p.browser.Get(page.String())
	agenttest.Must(h.T, err)
	defer res.Body.Close()
	back, err := res.Location()
	agenttest.Must(h.T, err)
	return api.OIDCLogin{
		OIDCStartRequest: req, Verifier: start.Verifier, State: back.Query().Get("state"),
		Code: back.Query().Get("code"),
	}
}

func TestOIDCLogin(t *testing.T) {
	t.Parallel()
	l, _ := agenttest.NewCluster(t, 2)
	h := l.Followers()[0]
	withAnn(h)
	p, stranger := withProvider(h), h.As("")
	const staff = "/acme/staff"
	refuses := func(req api.OIDCLogin) string {
		t.Helper()
		return stranger.Want(http.StatusForbidden, api.RouteOIDCLogin, toJSON(req))
	}

	req := p.authorize(h, staff, nil)
	ann := h.As(decodeAs[api.Session](stranger, api.RouteOIDCLogin, toJSON(req)).Token)
	if id := decodeAs[api.Identity](ann, api.RouteWhoAmI, ""); id.User != "oidc:ann" || id.Project != "acme" ||
		id.Role != cluster.RoleOperator {
		t.Errorf("the session is %+v", id)
	}
	refuses(req) // again
	refuses(p.authorize(h, staff, func(q url.Values) { q.Set("state", "other") }))
	refuses(p.authorize(h, staff, func(q url.Values) { q.Set("nonce", "other") }))
	refuses(p.authorize(h, staff, func(q url.Values) { q.Set("code_challenge", "other") }))
	thief := p.authorize(h, staff, nil)
	thief.Code = p.authorize(h, staff, func(q url.Values) { q.Del("code_challenge") }).Code
	refuses(thief)
	for _, uri := range []string{"http://example.com/", "https://example.com/?a=/", "javascript:1"} {
		stranger.Want(http.StatusBadRequest, api.RouteOIDCStart, toJSON(api.OIDCStartRequest{RedirectURI: uri}))
	}

	token := h.As(decodeAs[api.APIToken](ann, api.RouteAccountTokenCreate, "").Token)
	refuses(p.authorize(h, "former-staff", nil))
	token.Want(http.StatusUnauthorized, api.RouteWhoAmI, "")

	// This provider repeats a wrong client secret in its error.
	const wrong = "a-wrong-client-secret"
	settings, err := h.OIDC(t.Context())
	agenttest.Must(t, err)
	_, err = h.SetOIDC(t.Context(), api.OIDCRequest{OIDCClient: settings.OIDCClient, Secret: new(wrong)})
	agenttest.Must(t, err)
	if text := refuses(p.authorize(h, staff, nil)); strings.Contains(text, wrong) {
		t.Errorf("the error is %s", text)
	}
	wantNoSecrets(l.Leader(), p.ClientSecret, wrong)
	settings.CA = ""
	if _, err := h.SetOIDC(t.Context(), api.OIDCRequest{OIDCClient: settings.OIDCClient}); err == nil {
		t.Error("a provider with an untrusted certificate was accepted")
	}
	agenttest.Must(t, h.UnmapGroup(t.Context(), staff))
}

// TestLoginsInBrowser needs no lab, because the browser and the identity provider reach these agents on loopback.
func TestLoginsInBrowser(t *testing.T) {
	testenv.NeedLong(t)
	testenv.NeedPrograms(t, "node", "chromium")
	chromium, _ := exec.LookPath("chromium")
	_, hosts := agenttest.NewCluster(t, 1)
	h := hosts[0]
	withAnn(h)
	kim := mockoidc.MockUser{Subject: "1", PreferredUsername: "kim", Groups: []string{"/acme/staff"}}
	withProvider(h).QueueUser(&kim)
	ctx, cancel := context.WithTimeout(t.Context(), 5*time.Minute)
	defer cancel()
	cmd := exec.CommandContext(ctx, "node", "--test-reporter=spec", "tests/logins.test.js")
	cmd.Cancel = func() error { return cmd.Process.Signal(syscall.SIGINT) } // Playwright then closes the browser
	cmd.Dir, cmd.WaitDelay = "dashboard/web", 10*time.Second
	cmd.Env = append(os.Environ(), "CHROMIUM="+chromium, "ORIGIN="+h.As("").URL, "PASSWORD="+annsPassword,
		"ADMIN_TOKEN="+h.NewUser("boss", cluster.RoleAdmin, ""), "TMPDIR="+t.TempDir())
	out, err := cmd.CombinedOutput()
	if t.Logf("%s", out); err != nil {
		t.Fatalf("the browser tests failed: %v", err)
	}
}
