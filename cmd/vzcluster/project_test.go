package main

import (
	"strings"
	"testing"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/cmd/vzcluster/internal/clitest"
)

// A command that goes from a listed container back to the agent must name the container's project.
func TestContainersOfTheSameName(t *testing.T) {
	own, other := clitest.Web(), clitest.Web()
	own.Project, other.Project, other.ID = "default", "acme", 102
	answers := map[api.Route]any{
		api.RouteContainers: []api.Container{own, other}, api.RouteContainer: other, api.RouteAction: other,
		api.RouteProject: api.Project{},
	}
	for args, want := range map[string]string{
		"stop --all":                "/v1/containers/acme%2Fweb/stop",
		"stop --all --project acme": "/v1/containers/web/stop?project=acme",
		"--project acme show web":   "/v1/containers/web?dropped=1&project=acme",
		"ls":                        "PROJECT",
		"ls -o name":                "web\nacme/web\n",
		"ls -o name web":            "\nweb\n\n",
		"export acme/web":           "name: web\nproject: acme\n",
		"export web --project acme": "name: web\nstate",
	} {
		f := clitest.NewAgent(t, answers, commands)
		r := f.Run(strings.Fields(args)...)
		if got := strings.Join(f.Requests, "\n") + "\n" + r.Stdout + "\n"; r.Code != 0 || !strings.Contains(got, want) {
			t.Errorf("%s: exit code %d, %s\n%s\nwant %q", args, r.Code, r.Stderr, got, want)
		}
	}
}
