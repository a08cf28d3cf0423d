package main

import (
	"regexp"
	"strings"
	"testing"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/cmd/vzcluster/internal/clitest"
)

func TestCompletion(t *testing.T) {
	f := newAgent(t, map[api.Route]any{
		api.RouteContainers: []api.Container{clitest.Web(), clitest.DB()}, api.RouteTemplates: []api.Template{{Name: "busybox"}},
		api.RouteHosts: []api.Host{{Name: "host1"}, {Name: "host2"}},
	})
	for line, want := range map[string]string{
		"mig":                    "migrate",
		"host dr":                "drain",
		"show ":                  "db web",
		"stop web d":             "db",
		"migrate web ":           "host1 host2",
		"migrate web host1 ":     "",
		"exec -t w":              "web",
		"exec web -- l":          "",
		"create --tem":           "--template",
		"create --template ":     "busybox",
		"-o json create --host ": "host1 host2",
		"create --ram ":          "",
		"nonsense ":              "",
		"host drain ":            "host1 host2",
	} {
		r := f.Run(append([]string{"complete", "--"}, strings.Split(line, " ")...)...)
		if got := strings.Join(strings.Fields(regexp.MustCompile(`\t.*`).ReplaceAllString(r.Stdout, "")), " "); r.Code != 0 || got != want {
			t.Errorf("%q: %q %s, want %q", line, got, r.Stderr, want)
		}
	}
}
