package container

import (
	"strings"
	"testing"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/cluster"
)

func TestCreateManyWithRules(t *testing.T) {
	f := newAgent(t, map[api.Route]any{
		api.RouteTemplates: []api.Template{{Name: "deb"}},
		api.RouteCreateMany: []api.Created{
			{ID: 101, Name: "web-1", Host: "h1", Why: "h1 has the most room", Addresses: []string{"10.0.0.2/16"}},
			{ID: 102, Name: "web-2", Why: "no host can take it"},
		},
	})
	r := f.Run("create", "web", "--count", "2", "--wait-for-room", "--constraint", "zone=a,b", "--constraint", "!slow",
		"--affinity", "ssd:20",
		"--group", "web", "--max-per-host", "1", "--priority", "7", "--policy", "pack", "--pin", "h1", "--guarantee",
		"64M", "--stay", "--window", "sat 22:00-04:00")
	for _, part := range []string{
		`"name":"web"`, `"count":2`, `"wait_for_capacity":true`, `{"key":"zone","op":"in","values":["a","b"]}`,
		`{"key":"slow","op":"absent"}`,
		`"weight":20`, `"group":"web"`, `"max_per_host":1`, `"priority":7`, `"policy":"pack"`, `"pin":"h1"`,
		`"guarantee":67108864`, `"stay":true`, `"from":1320`,
	} {
		if !strings.Contains(f.LastBody(), part) {
			t.Errorf("the request lacks %s: %s", part, f.LastBody())
		}
	}
	if r.Code != 0 || !strings.Contains(r.Stdout, "web-2") || !strings.Contains(r.Stderr, "1 waiting for capacity") {
		t.Errorf("exit %d: %s%s", r.Code, r.Stdout, r.Stderr)
	}
	for _, bad := range [][]string{
		{"--count", "0"},
		{"--constraint", "=x"},
		{"--affinity", "ssd:much"},
		{"--window", "late"},
		{"--guarantee", "lots"},
	} {
		asked := len(f.Requests)
		if r := f.Run(append([]string{"create", "web"}, bad...)...); r.Code != 2 || len(f.Requests) != asked {
			t.Errorf("%v: exit %d, asked %d: %s", bad, r.Code, len(f.Requests)-asked, r.Stderr)
		}
	}
}

// `set` changes only the given rules, and removes those set to none.
func TestSetRules(t *testing.T) {
	old := api.Container{ID: 101, Spec: cluster.Spec{Name: "web", Rules: cluster.Rules{
		Group: "web", MaxPerHost: 2, Pinned: "h1",
		Constraints: []cluster.Constraint{{Key: "ssd", Op: cluster.OpExists}},
	}}}
	f := newAgent(t, map[api.Route]any{api.RouteContainer: old, api.RouteSet: old})
	if r := f.Run("set", "web", "--max-per-host", "1", "--constraint", "none", "--pin", "none"); r.Code != 0 {
		t.Fatal(r.Stderr)
	}
	if got := f.LastBody(); got != `{"constraint":[],"max_per_host":1,"pin":""}` {
		t.Errorf("the request is %s", got)
	}
	if r := f.Run("show", "web"); !strings.Contains(r.Stdout, "pinned to h1") ||
		!strings.Contains(r.Stdout, "at most 2 containers of its group per host") {
		t.Errorf("show says %s", r.Stdout)
	}
}
