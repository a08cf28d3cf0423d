package main

import (
	"testing"

	"github.com/vzcluster/vzcluster/agent/api"
)

func TestFirewallOption(t *testing.T) {
	f := newFake(t, map[api.Route]any{api.RouteSet: web()})
	for _, bad := range []string{"", "tcp/80", "permit tcp/80", "allow", "allow tcp/0", "allow tcp/80 nobody", "deny else 10.0.0.0/8", "allow out"} {
		if r := f.run("set", "web", "--firewall", bad); r.code != 2 || len(f.asked) > 0 {
			t.Errorf("%q: %+v after %v", bad, r, f.asked)
		}
	}
	if r := f.run("set", "web", "--firewall", "allow tcp/80", "--firewall", "none"); r.code != 2 {
		t.Errorf("%+v", r)
	}
}
