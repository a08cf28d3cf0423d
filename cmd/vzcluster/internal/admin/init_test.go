package admin

import (
	"encoding/json"
	"slices"
	"strings"
	"testing"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/cmd/vzcluster/internal/clitest"
)

func TestInit(t *testing.T) {
	pool := cluster.AddressPool{Prefix: "10.78.0.0/16", First: "10.78.0.2", Last: "10.78.255.254", Gateway: "10.78.0.1"}
	f := newAgent(t, map[api.Route]any{
		api.RouteInitProposal: api.NetworkProposal{NAT: true, Pool: pool},
		api.RouteInit: api.Status{
			Host: "a", Joined: true, Hosts: []api.Host{{Name: "a", Address: "192.0.2.7:7443"}},
		},
		api.RouteDoctor:          []api.Finding{{Name: "firewall", Remedy: "nft insert rule"}},
		api.RouteTokenCreate:     api.TokenReply{Token: "vz1.a.b.c"},
		api.RouteLoginLinkCreate: api.LoginLink{URL: "https://192.0.2.7:7443/#/login?code=x"},
	})
	const accepted = `POST /v1/init ` +
		`{"pool":"10.78.0.0/16","pool_first":"10.78.0.2","pool_last":"10.78.255.254","gateway":"10.78.0.1","nat":true}`
	for name, run := range map[string]func() clitest.Result{
		"no terminal": func() clitest.Result { return f.Run("init") },
		"answered":    func() clitest.Result { return f.RunWith(clitest.OnTerminal, "y\n", "init") },
		"--yes":       func() clitest.Result { return f.RunWith(clitest.OnTerminal, "", "init", "--yes") },
	} {
		f.Requests = nil
		r := run()
		if r.Code != 0 || !slices.Contains(f.Requests, accepted) || !strings.Contains(r.Stderr, "10.78.0.0/16") ||
			!strings.Contains(r.Stderr, "nft insert rule") ||
			!strings.Contains(r.Stdout, "login?code=x\n") ||
			!strings.HasSuffix(r.Stdout, "vzcluster join 192.0.2.7:7443 --token vz1.a.b.c\n") {
			t.Errorf("%s: %+v, sent %q", name, r, f.Requests)
		}
	}
	f.Requests = nil
	if r := f.RunWith(clitest.OnTerminal, "n\n", "init"); r.Code == 0 || len(f.Requests) != 1 {
		t.Errorf("declined: %+v, sent %q", r, f.Requests)
	}
	f.Requests = nil
	// No secrets that nobody sees.
	if r := f.Run("init", "-o", "json"); !json.Valid([]byte(r.Stdout)) || len(f.Requests) != 2 {
		t.Errorf("JSON: %+v, sent %q", r, f.Requests)
	}
}
