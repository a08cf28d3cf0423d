package manifest

import (
	"strings"
	"testing"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/cmd/vzcluster/internal/clitest"
)

const twoContainers = `name: web
state: stopped
ram: 1G
labels: {tier: front, zone: a}
---
name: new
template: busybox
state: running
cpus: 0.5
bootorder: 3
disabled: true
`

func TestApply(t *testing.T) {
	later := clitest.Web()
	later.Notes = []string{"it has them after its next start"}
	f := newAgent(t, map[api.Route]any{
		api.RouteContainers: []api.Container{clitest.Web(), clitest.DB()}, api.RouteCreate: clitest.Web(),
		api.RouteSet: later, api.RouteAction: clitest.Web(),
	})
	want := "CONTAINER  CHANGE\nweb        stop\nweb        labels: tier=front to tier=front, zone=a; ram: " +
		"512M to 1G\nnew        create from busybox\nnew        disabled: false to true\nnew        start\n"
	if r := f.RunWith(nil, twoContainers, "diff", "-f", "-"); r.Code != 1 || r.Stdout != want || len(f.Requests) != 1 {
		t.Errorf("%+v after %v, want\n%s", r, f.Requests, want)
	}
	f.Requests = nil
	r := f.RunWith(nil, twoContainers, "apply", "-f", "-")
	if r.Code != 0 || r.Stdout != want || len(f.Requests) != 6 ||
		!strings.Contains(r.Stderr, "web: it has them after its next start\n") {
		t.Fatalf("%+v after %v", r, f.Requests)
	}
	for i, part := range []string{
		"", "POST /v1/containers/web/stop", `PATCH /v1/containers/web {"labels":{"zone":"a"},"ram":1073741824}`,
		`POST /v1/containers {"bootorder":3,"cpus":0.5,"name":"new","template":"busybox"}`,
		`PATCH /v1/containers/new {"disabled":true}`, "POST /v1/containers/new/start",
	} {
		if !strings.HasPrefix(f.Requests[i], part) {
			t.Errorf("request %d is %s, want %s", i, f.Requests[i], part)
		}
	}
	f.Requests = nil
	if r := f.RunWith(nil, "name: web\nstate: running\nram: 512M\n", "diff", "-f", "-"); r.Code != 0 {
		t.Errorf("nothing differs: %+v", r)
	}
	failed := clitest.Web()
	failed.State = cluster.Failed
	again := newAgent(t, map[api.Route]any{api.RouteContainers: []api.Container{failed}, api.RouteAction: failed})
	if r := again.RunWith(nil, "name: web\nstate: running\n", "apply", "-f", "-"); r.Code != 0 ||
		len(again.Requests) != 2 {
		t.Errorf("a start that failed is not tried again: %+v after %v", r, again.Requests)
	}
	f.Requests = nil
	for text, word := range map[string]string{
		"name: web\nrams: 1G\n": `unknown key "rams" (did you mean "ram"?)`, "ram: 1G\n": "name is required",
		"name: web\n---\nname: web\n": "duplicate name", "name: web\nstate: asleep\n": "invalid state",
		"name: web\nram: much\n": "not a size", "name: fresh\n": "template is required",
		"name: fresh\ntemplate: \"\"\n": "template is required", "name: web\nfeature: [tun: on]\n": "a list of scalars",
		"name: web\ntemplate: other\n":            "reinstall",
		"name: web\nfirewall:\n  # - deny else\n": "use [] for an empty list",
	} {
		r := f.RunWith(nil, text, "apply", "-f", "-")
		if r.Code != 2 || !strings.Contains(r.Stderr, word) {
			t.Errorf("%q: %+v, want %q", text, r, word)
		}
	}
	for _, line := range f.Requests {
		if !strings.HasPrefix(line, "GET ") {
			t.Errorf("bad input leads to %s", line)
		}
	}
}

func TestApplyWithoutState(t *testing.T) {
	const file = "name: db\n---\nname: new\ntemplate: busybox\n---\nname: off\ntemplate: busybox\ndisabled: true\n"
	f := newAgent(t, map[api.Route]any{api.RouteContainers: []api.Container{clitest.DB()}})
	want := "CONTAINER  CHANGE\nnew        create from busybox\nnew        start\noff        create from " +
		"busybox\noff        disabled: false to true\n"
	if r := f.RunWith(nil, file, "apply", "--dry-run", "-f", "-"); r.Code != 0 || r.Stdout != want ||
		len(f.Requests) != 1 {
		t.Errorf("%+v after %v, want\n%s", r, f.Requests, want)
	}
	for _, file := range []string{"name: db\ndisk: +5G\n", "name: new\ntemplate: busybox\nram: +5G\n"} {
		if r := f.RunWith(nil, file, "apply", "-f", "-"); r.Code != 2 || !strings.Contains(r.Stderr, "without + or -") {
			t.Errorf("%q: %+v", file, r)
		}
	}
}

func TestApplyChecksNamesFirst(t *testing.T) {
	f := newAgent(t, map[api.Route]any{
		api.RouteContainers: []api.Container{clitest.Web()}, api.RouteHosts: clitest.Hosts(),
		api.RouteProjects:  []api.Project{{Name: "shop"}},
		api.RouteTemplates: []api.Template{{Name: "alpine"}, {Name: "own", Project: "shop"}},
		api.RouteNetworks:  []api.Network{{Name: "inner"}}, api.RouteVolumes: []api.Volume{{Name: "data"}},
	})
	const first = "{name: first, template: alpine, host: host1, network: inner, volume: ['data:/a']}\n---\n"
	for second, missing := range map[string]string{
		"{name: a, template: nosuch}":                              `a: template "nosuch"`,
		"{name: a, template: own}":                                 `template "own"`,
		"{name: a, template: alpine, host: h9}":                    `host "h9"`,
		"{name: a, template: alpine, network: n9}":                 `network "n9"`,
		"{name: a, template: alpine, project: p9}":                 `project "p9"`,
		"{name: shop/a, template: own, volume: ['data:/a']}":       `volume "data"`,
		"{name: web, pin: h9}":                                     `host "h9"`,
		"{name: web, nic: ['eth1,network=n9']}":                    `network "n9"`,
		"{name: web, template: 'debian:12', pin: none}":            "",
		"{name: shop/a, template: default/alpine, network: inner}": "",
	} {
		r := f.RunWith(nil, first+second, "apply", "--dry-run", "-f", "-")
		if missing == "" && r.Code != 0 ||
			missing != "" && (r.Code != 3 || !strings.Contains(r.Stderr, missing+" not found")) {
			t.Errorf("%s: %+v", second, r)
		}
		if missing != "" && f.RunWith(nil, first+second, "apply", "-f", "-") != r {
			t.Errorf("%s: apply does not fail like its dry run", second)
		}
	}
}
