package login

import (
	"encoding/json"
	"net/http"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/cmd/vzcluster/internal/clitest"
)

func TestLoginWithPassword(t *testing.T) {
	ca := newCA("ca", "vzcluster")
	l, s := newLaptop(t), newServer(t, ca)
	var devices, logouts atomic.Int32
	s.routes.HandleFunc(string(api.RouteSessionEnd), func(w http.ResponseWriter, _ *http.Request) {
		logouts.Add(1)
		w.WriteHeader(http.StatusNoContent)
	})
	s.routes.HandleFunc(string(api.RoutePasswordLogin), func(w http.ResponseWriter, r *http.Request) {
		var req api.PasswordLogin
		if _ = json.NewDecoder(r.Body).Decode(&req); req.Password != "a b" || req.Code != "123456" {
			w.WriteHeader(http.StatusForbidden)
			_ = json.NewEncoder(w).Encode(api.Errorf(api.CodeTOTPRequired, "", "no code"))
			return
		}
		if req.Device == "key" {
			devices.Add(1)
		}
		_ = json.NewEncoder(w).Encode(api.Session{Token: "of-" + req.User, Device: "key"})
	})
	login := "login --user ann " + s.URL + " --ca-fingerprint " + ca.fingerprint()
	l.run("", login+" --oidc", 2, "only one of")
	l.run("a b\n", login, 1, "no code")
	for range 2 {
		l.run("a b\n123456\n", login, 0, "as ann")
		l.run("", "me", 0, "I am ann")
		l.run("", "logout", 0, "logged out")
	}
	if devices.Load() != 1 || logouts.Load() != 2 {
		t.Errorf("%d logins had the device key, and %d sessions were ended", devices.Load(), logouts.Load())
	}
}

func TestLoginWithBrowser(t *testing.T) {
	ca := newCA("ca", "vzcluster")
	l, s := newLaptop(t), newServer(t, ca)
	s.routes.HandleFunc(string(api.RouteOIDCStart), func(w http.ResponseWriter, r *http.Request) {
		var req api.OIDCStartRequest
		_ = json.NewDecoder(r.Body).Decode(&req)
		go func() { // the browser
			for _, query := range []string{"?state=foreign&code=eve", "?state=s&code=ann"} {
				if res, err := http.Get(req.RedirectURI + query); err == nil {
					res.Body.Close()
				}
			}
		}()
		_ = json.NewEncoder(w).Encode(api.OIDCStart{URL: "https://id.example/login", State: "s", Verifier: "of-"})
	})
	s.routes.HandleFunc(string(api.RouteOIDCLogin), func(w http.ResponseWriter, r *http.Request) {
		var req api.OIDCLogin
		_ = json.NewDecoder(r.Body).Decode(&req)
		_ = json.NewEncoder(w).Encode(api.Session{Token: req.Verifier + req.Code})
	})
	l.run("", "login --oidc --oidc-port 0 "+s.URL+" --ca-fingerprint "+ca.fingerprint(), 0, "https://id.example/login")
	l.run("", "me", 0, "I am ann")
}

func TestAccountReadsSecretsFromStandardInput(t *testing.T) {
	f := clitest.NewAgent(t, map[api.Route]any{
		api.RouteWhoAmI: api.Identity{User: "ann"}, api.RouteAccountPassword: api.PasswordChanged{},
		api.RouteAccountTOTPSeed: api.TOTPSeed{Seed: "SEED"}, api.RouteAccountTOTP: struct{}{},
	}, Commands)
	for line, want := range map[string]string{
		"account password":     `{"old":"a","new":"b"}`,
		"account totp enable":  `{"password":"a","seed":"SEED","code":"b"}`,
		"account totp disable": `{"password":"a","code":"b"}`,
	} {
		if r := f.RunWith(nil, "a\nb\n", strings.Fields(line)...); !strings.Contains(f.LastBody(), want) {
			t.Errorf("%s sent %s: %+v", line, f.LastBody(), r)
		}
	}
	r := f.RunWith(clitest.OnTerminal, "a\nb\nc\n", "account", "password")
	if !strings.Contains(r.Stderr, "passwords differ") {
		t.Errorf("got %+v", r)
	}
}
