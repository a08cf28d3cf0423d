package main

import (
	"os/exec"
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
		if got := strings.Join(strings.Fields(r.Stdout), " "); r.Code != 0 || got != want {
			t.Errorf("%q: %q %s, want %q", line, got, r.Stderr, want)
		}
	}
}

func TestCompletionIsBash(t *testing.T) {
	f := newAgent(t, nil)
	script := f.Run("completion", "bash").Stdout
	// A shell function that prints its arguments replaces the program.
	out, err := exec.Command("bash", "-c", script+`
vzcluster() { printf '<%s>' "$@"; echo; echo two; }
COMP_WORDS=(vzcluster show "" rest) COMP_CWORD=2
_vzcluster
printf '%s|' "${COMPREPLY[@]}"`).CombinedOutput()
	if err != nil || string(out) != "<complete><--><show><>|two|" {
		t.Errorf("%v: %s", err, out)
	}
	if r := f.Run("completion", "fish"); r.Code != 2 {
		t.Errorf("for another shell: %+v", r)
	}
}
