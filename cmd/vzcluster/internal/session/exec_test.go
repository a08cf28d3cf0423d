package session

import (
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/cmd/vzcluster/internal/clitest"
	"github.com/vzcluster/vzcluster/cmd/vzcluster/internal/command"
)

func TestExec(t *testing.T) {
	var got api.Exec
	f := newAgent(t, map[api.Route]any{api.RouteExec: clitest.ExecServer(t, 42, &got)})
	r := f.RunWith(nil, "hello\n", "exec", "-e", "A=b", "web", "--", "cat", "-n")
	if r != (clitest.Result{Code: 42, Stdout: "hello\n", Stderr: "bye\n"}) {
		t.Errorf("got %+v", r)
	}
	if !slices.Equal(got.Args, []string{"cat", "-n"}) || !slices.Equal(got.Env, []string{"A=b"}) || got.TTY {
		t.Errorf("sent %+v", got)
	}
	// -t allocates a terminal even if the client has none.
	term := func(e *command.Env) { e.Getenv = func(string) string { return "xterm" } }
	if r := f.RunWith(term, "x", "exec", "-t", "web", "sh"); r.Code != 42 || !got.TTY ||
		!slices.Equal(got.Env, []string{"TERM=xterm"}) {
		t.Errorf("with -t: %+v, sent %+v", r, got)
	}
	f = newAgent(t, map[api.Route]any{api.RouteExec: clitest.ExecServer(t, 0, &got)})
	if r := f.Run("exec", "web", "true"); r.Code != 0 {
		t.Errorf("code 0: %+v", r)
	}
	f = newAgent(t, map[api.Route]any{api.RouteExec: api.Errorf(api.CodeNotFound, "", "there is no container web")})
	if r := f.Run("exec", "web", "true"); r.Code != 3 || r.Stderr != "vzcluster: there is no container web\n" {
		t.Errorf("no container: %+v", r)
	}
}

func TestRunScript(t *testing.T) {
	var got api.Exec
	f := newAgent(t, map[api.Route]any{api.RouteExec: clitest.ExecServer(t, 5, &got)})
	script := filepath.Join(t.TempDir(), "script")
	if err := os.WriteFile(script, []byte("echo hello\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	r := f.Run("runscript", "web", script, "--quick", "-x")
	if r.Code != 5 || r.Stdout != "echo hello\n" || strings.Join(got.Args, " ") != "/bin/sh -s -- --quick -x" {
		t.Errorf("%+v, %v", r, got)
	}
	if r := f.Run("runscript", "web", t.TempDir()+"/missing"); r.Code != 2 {
		t.Errorf("%+v", r)
	}
	if r := f.Run("enter", "-u", "www", "web"); r.Code != 5 || got.User != "www" || got.TTY {
		t.Errorf("%+v, %+v", r, got)
	}
	if r := f.Run("exec", "-u", "www:web", "-w", "/srv", "web", "true"); r.Code != 5 || got.User != "www:web" ||
		got.Dir != "/srv" {
		t.Errorf("%+v, %+v", r, got)
	}
}

func TestExecInSeveral(t *testing.T) {
	// The client returns before the handler does, so the test must wait for the handlers to record their requests.
	var handlers sync.WaitGroup
	var got api.Exec
	var lock sync.Mutex
	answer := func(w http.ResponseWriter, r *http.Request) {
		handlers.Add(1)
		defer handlers.Done()
		code, mine := 0, api.Exec{}
		if r.PathValue("ct") == "db" {
			code = 5
		}
		clitest.ExecServer(t, code, &mine)(w, r)
		lock.Lock()
		defer lock.Unlock()
		got = mine
	}
	f := newAgent(t, map[api.Route]any{
		api.RouteExec: http.HandlerFunc(answer), api.RouteContainers: []api.Container{clitest.Web(), clitest.DB()},
	})
	for args, want := range map[string]clitest.Result{
		"exec web,db -- ls -l": {
			Code: 5, Stderr: "db: bye\nvzcluster: the command failed in 1 of 2 containers: db (5)\nweb: bye\n",
		},
		"exec --all ls -l": {
			Code: 5, Stderr: "db: bye\nvzcluster: the command failed in 1 of 2 containers: db (5)\nweb: bye\n",
		},
		"exec -l tier=front -- ls -l": {Stderr: "web: bye\n"},
	} {
		r := f.Run(strings.Fields(args)...)
		handlers.Wait()
		lines := strings.SplitAfter(r.Stderr, "\n")
		slices.Sort(lines)
		r.Stderr = strings.Join(lines, "")
		if lock.Lock(); r != want || strings.Join(got.Args, " ") != "ls -l" {
			t.Errorf("%s: %+v, ran %v", args, r, got.Args)
		}
		lock.Unlock()
	}
	for args, code := range map[string]int{
		"exec -t --all sh": 2, "exec --all sh": 2, "exec web,db -- /bin/bash -l": 2, "exec --all": 2, "exec web": 2,
		"exec web,none true": 3, "exec -l tier=none true": 3,
	} {
		if r := f.Run(strings.Fields(args)...); r.Code != code || r.Stdout != "" {
			t.Errorf("%s: %+v", args, r)
		}
	}
}

func TestPrefixWriter(t *testing.T) {
	var out strings.Builder
	p := &prefixWriter{w: &out, name: "web", mu: new(sync.Mutex)}
	for _, part := range []string{"one\ntw", "o\n", "\nthr", "ee"} {
		if n, err := p.Write([]byte(part)); n != len(part) || err != nil {
			t.Fatal(n, err)
		}
	}
	if p.flush(); out.String() != "web: one\nweb: two\nweb: \nweb: three\n" {
		t.Errorf("%q", out.String())
	}
}
