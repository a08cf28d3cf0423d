package main

import (
	"encoding/json"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/cluster"
)

func TestSelected(t *testing.T) {
	all := []api.Container{web(), db()}
	moved := api.Operation{ID: "op1", Kind: cluster.OpMigrate, Status: cluster.OpDone, Result: moveResult()}
	for args, want := range map[string]string{
		"stop --all":                    "web db",
		"stop -l tier=front":            "web",
		"snapshot create --all nightly": "web db",
		"migrate -l tier host9":         "web",
		"migrate -l tier " + web().Host: "",
		"suspend -l tier":               "web",
		"destroy -y -l tier=front -f":   "web",
		"restart -l tier=front -l tier": "web",
	} {
		f := newFake(t, map[api.Route]any{
			api.RouteAction: web(), api.RouteContainers: all, api.RouteContainer: web(), api.RouteSnapshotCreate: web(), api.RouteMigrate: moved, api.RouteOperation: moved,
		})
		r := f.run(strings.Fields(args)...)
		var names []string
		for _, line := range f.asked {
			if p := strings.Split(line, "/"); strings.HasPrefix(line, "POST ") {
				names = append(names, p[3])
			}
		}
		if got := strings.Join(names, " "); r.code != 0 || got != want {
			t.Errorf("%s acts on %q, want %q (%+v)", args, got, want, r)
		}
	}
	f := newFake(t, map[api.Route]any{api.RouteAction: web(), api.RouteContainers: all})
	for args, code := range map[string]int{"stop": 2, "migrate": 2, "migrate --all web host1": 2, "stop web --all": 2, "start -l none=x": 3} {
		if r := f.run(strings.Fields(args)...); r.code != code || r.stdout != "" {
			t.Errorf("%s: %+v", args, r)
		}
	}
}

func TestRunScript(t *testing.T) {
	var got api.Exec
	f := newFake(t, map[api.Route]any{api.RouteExec: execServer(t, 5, &got)})
	script := filepath.Join(t.TempDir(), "script")
	if err := os.WriteFile(script, []byte("echo hello\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	r := f.run("runscript", "web", script, "--quick", "-x")
	if r.code != 5 || r.stdout != "echo hello\n" || strings.Join(got.Args, " ") != "/bin/sh -s -- --quick -x" {
		t.Errorf("%+v, %v", r, got)
	}
	if r := f.run("runscript", "web", t.TempDir()+"/missing"); r.code != 2 {
		t.Errorf("%+v", r)
	}
	if r := f.run("enter", "-u", "www", "web"); r.code != 5 || got.User != "www" || got.TTY {
		t.Errorf("%+v, %+v", r, got)
	}
	if r := f.run("exec", "-u", "www:web", "-w", "/srv", "web", "true"); r.code != 5 || got.User != "www:web" || got.Dir != "/srv" {
		t.Errorf("%+v, %+v", r, got)
	}
}

func TestExecInSeveral(t *testing.T) {
	var got api.Exec
	var lock sync.Mutex
	answer := func(w http.ResponseWriter, r *http.Request) {
		code, mine := 0, api.Exec{}
		if r.PathValue("ct") == "db" {
			code = 5
		}
		execServer(t, code, &mine)(w, r)
		lock.Lock()
		defer lock.Unlock()
		got = mine
	}
	f := newFake(t, map[api.Route]any{api.RouteExec: http.HandlerFunc(answer), api.RouteContainers: []api.Container{web(), db()}})
	for args, want := range map[string]result{
		"exec web,db -- ls -l":        {code: 5, stderr: "db: bye\nvzcluster: the command failed in 1 of 2 containers: db (5)\nweb: bye\n"},
		"exec --all ls -l":            {code: 5, stderr: "db: bye\nvzcluster: the command failed in 1 of 2 containers: db (5)\nweb: bye\n"},
		"exec -l tier=front -- ls -l": {stderr: "web: bye\n"},
	} {
		r := f.run(strings.Fields(args)...)
		lines := strings.SplitAfter(r.stderr, "\n")
		slices.Sort(lines)
		r.stderr = strings.Join(lines, "")
		if lock.Lock(); r != want || strings.Join(got.Args, " ") != "ls -l" {
			t.Errorf("%s: %+v, ran %v", args, r, got.Args)
		}
		lock.Unlock()
	}
	for args, code := range map[string]int{"exec -t --all sh": 2, "exec --all": 2, "exec web": 2, "exec web,none true": 3, "exec -l tier=none true": 3} {
		if r := f.run(strings.Fields(args)...); r.code != code || r.stdout != "" {
			t.Errorf("%s: %+v", args, r)
		}
	}
}

func TestPrefixed(t *testing.T) {
	var out strings.Builder
	p := &prefixed{to: &out, name: "web", writing: new(sync.Mutex)}
	for _, part := range []string{"one\ntw", "o\n", "\nthr", "ee"} {
		if n, err := p.Write([]byte(part)); n != len(part) || err != nil {
			t.Fatal(n, err)
		}
	}
	if p.end(); out.String() != "web: one\nweb: two\nweb: \nweb: three\n" {
		t.Errorf("%q", out.String())
	}
}

func TestSetSeveral(t *testing.T) {
	refuse := func(w http.ResponseWriter, r *http.Request) {
		if r.PathValue("ct") == "db" {
			w.WriteHeader(api.CodeNoFit.HTTP())
			_ = json.NewEncoder(w).Encode(api.Errorf(api.CodeNoFit, "", "there is no room"))
			return
		}
		_ = json.NewEncoder(w).Encode(web())
	}
	f := newFake(t, map[api.Route]any{api.RouteSet: http.HandlerFunc(refuse), api.RouteContainers: []api.Container{web(), db()}})
	r := f.run("set", "db", "web", "--ram", "2G", "-o", "name")
	if r.code != 4 || r.stdout != "web\n" || r.stderr != "vzcluster: db: there is no room\nchanged 1 of 2 containers\n" {
		t.Errorf("%+v", r)
	}
	if r := f.run("set", "-l", "tier=front", "--ram", "2G", "-o", "name"); r != (result{stdout: "web\n"}) {
		t.Errorf("%+v", r)
	}
	for _, args := range []string{"set --all", "set --ram 1G", "set --all --name x", "set web --all --ram 1G"} {
		if r := f.run(strings.Fields(args)...); r.code != 2 {
			t.Errorf("%s: %+v", args, r)
		}
	}
}
