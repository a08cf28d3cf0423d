package container

import (
	"strings"
	"testing"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/cmd/vzcluster/internal/clitest"
)

func TestFirewallFlag(t *testing.T) {
	f := newAgent(t, map[api.Route]any{api.RouteContainer: clitest.Web(), api.RouteSet: clitest.Web()})
	for _, bad := range []string{
		"", "tcp/80", "permit tcp/80", "allow", "allow tcp/0", "allow tcp/80 nobody", "deny else 10.0.0.0/8",
		"allow out",
	} {
		if r := f.Run("set", "web", "--firewall", bad); r.Code != 2 || len(f.Requests) > 0 {
			t.Errorf("%q: %+v after %v", bad, r, f.Requests)
		}
	}
	if r := f.Run("set", "web", "--firewall", "allow tcp/80", "--firewall", "none"); r.Code != 2 {
		t.Errorf("%+v", r)
	}
}

func TestResolverFlags(t *testing.T) {
	f := newAgent(t, map[api.Route]any{
		api.RouteContainer: clitest.Web(), api.RouteSet: api.Container{}, api.RouteCreate: api.Container{},
	})
	for args, want := range map[string]string{
		"set web --nameserver 10.0.0.1 --nameserver 10.0.0.2":  `{"nameserver":["10.0.0.1","10.0.0.2"]}`,
		"set web --searchdomain a.org --searchdomain b.org":    `{"searchdomain":["a.org","b.org"]}`,
		"set web --nameserver default":                         `{"nameserver":[]}`,
		"create web --template t --searchdomain a.org --ip no": ``,
	} {
		n := len(f.Requests)
		r := f.Run(strings.Fields(args)...)
		if want == "" {
			if r.Code != 2 || len(f.Requests) != n {
				t.Errorf("%s: %+v, asked %q", args, r, f.Requests[n:])
			}
			continue
		}
		if r.Code != 0 || !strings.Contains(strings.Join(f.Requests[n:], "\n"), want) {
			t.Errorf("%s: %+v, asked %q", args, r, f.Requests[n:])
		}
	}
}

func TestTemplateAsArgument(t *testing.T) {
	f := newAgent(t, map[api.Route]any{
		api.RouteTemplates: []api.Template{{Name: "alpine"}, {Name: "debian-12"}}, api.RouteCreate: clitest.Web(),
	})
	for args, want := range map[string]string{
		"create --name web alpine":              `{"name":"web","template":"alpine"`,
		"create busybox:latest":                 `{"template":"busybox"`,
		"create --name web debian:12":           `{"name":"web","template":"debian-12"`,
		"create web --image images:debian/13":   `{"name":"web","template":"images-debian-13"`,
		"create docker.io/library/ubuntu:noble": `{"template":"ubuntu-24.04"`,
		"create ghcr.io/acme/debian:12":         `{"template":"ghcr.io/acme/debian:12"`,
		"create images:debian/12/cloud":         `{"template":"images-debian-12-cloud"`,
		"create alpine":                         `{"name":"alpine","template":"alpine"`,
		"create --name web 105":                 `{"id":105,"name":"web","template":"debian-12"`,
	} {
		if r := f.Run(strings.Fields(args)...); r.Code != 0 || !strings.HasPrefix(f.LastBody(), want) {
			t.Errorf("%s sends %s, want %s (%+v)", args, f.LastBody(), want, r)
		}
	}
}

func TestPathsAreCleaned(t *testing.T) {
	f := newAgent(t, map[api.Route]any{api.RouteContainer: clitest.Web(), api.RouteSet: clitest.Web()})
	for _, flag := range []string{"--volume=etc:/etc/nginx/", "--bind=/srv/:/etc//nginx/.", "--unbind=/etc/nginx/"} {
		if r := f.Run("set", "web", flag); r.Code != 0 || !strings.Contains(f.LastBody(), `"/etc/nginx"`) {
			t.Errorf("%s sends %s (%+v)", flag, f.LastBody(), r)
		}
	}
	if r := f.Run("set", "web", "--bind=/srv/../etc:/a"); r.Code != 2 {
		t.Errorf("a path with ..: %+v", r)
	}
}
