// Package clitest provides a fake agent and fixtures for testing commands. The agent serves canned responses on a
// Unix socket and records the requests.
//
// The one rule for callers: import it only from tests.
package clitest

import (
	"bytes"
	"context"
	"encoding/json"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/coder/websocket"
	"github.com/urfave/cli/v2"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/cmd/vzcluster/internal/command"
)

// Agent is a fake agent that serves canned answers and records the requests.
type Agent struct {
	t        *testing.T
	commands []func() []*cli.Command
	Requests []string // "POST /v1/init {...}"; read it only after Run has returned
	Socket   string

	mu sync.Mutex // guards Requests, because a command may send concurrent requests
}

// NewAgent starts an agent that serves answers by route. An answer is encoded as JSON, except that a string is sent as
// is, an *api.Error sets the status code, a func() any is called for each request, and an http.HandlerFunc handles the
// request itself. Run can execute the given commands.
func NewAgent(t *testing.T, answers map[api.Route]any, commands ...func() []*cli.Command) *Agent {
	t.Helper()
	f := &Agent{t: t, commands: commands, Socket: filepath.Join(t.TempDir(), "agent.sock")}
	l, err := net.Listen("unix", f.Socket)
	if err != nil {
		t.Fatal(err)
	}
	mux := http.NewServeMux()
	if containers, ok := answers[api.RouteContainers]; ok { // the agent derives the short list from the containers
		mux.HandleFunc(string(api.RouteList),
			func(w http.ResponseWriter, r *http.Request) { f.answer(w, r, listed(containers)) })
	}
	for route, answer := range answers {
		mux.HandleFunc(string(route), func(w http.ResponseWriter, r *http.Request) { f.answer(w, r, answer) })
	}
	s := &httptest.Server{Listener: l, Config: &http.Server{Handler: mux}}
	s.Start()
	t.Cleanup(s.Close)
	return f
}

func listed(containers any) any {
	cs, ok := containers.([]api.Container)
	if !ok {
		return containers
	}
	list := []api.ContainerSummary{}
	for _, c := range cs {
		list = append(list, c.Summary())
	}
	return list
}

func (f *Agent) answer(w http.ResponseWriter, r *http.Request, answer any) {
	if h, ok := answer.(http.HandlerFunc); ok {
		h(w, r)
		return
	}
	body, _ := io.ReadAll(r.Body)
	f.mu.Lock()
	f.Requests = append(f.Requests, strings.TrimSpace(r.Method+" "+r.URL.RequestURI()+" "+string(body)))
	f.mu.Unlock()
	if next, ok := answer.(func() any); ok {
		answer = next()
	}
	if e, ok := answer.(*api.Error); ok {
		w.WriteHeader(e.Code.HTTP())
	}
	if text, ok := answer.(string); ok {
		_, _ = io.WriteString(w, text)
		return
	}
	_ = json.NewEncoder(w).Encode(answer)
}

// LastBody returns the body of the last request.
func (f *Agent) LastBody() string {
	if len(f.Requests) == 0 {
		return ""
	}
	_, body, _ := strings.Cut(f.Requests[len(f.Requests)-1], " {")
	return "{" + body
}

// Result is the exit code and output of a command line.
type Result struct {
	Code           int
	Stdout, Stderr string
}

// Run runs a command line against the fake agent.
func (f *Agent) Run(args ...string) Result {
	f.t.Helper()
	return f.RunWith(nil, "", args...)
}

// RunWith is like Run, with standard input and an optional function that modifies the Env.
func (f *Agent) RunWith(change func(*command.Env), stdin string, args ...string) Result {
	f.t.Helper()
	var stdout, stderr bytes.Buffer
	e := NewEnv(&stdout, &stderr)
	e.Stdin = strings.NewReader(stdin)
	if change != nil {
		change(e)
	}
	f.t.Setenv("VZCLUSTER_HOST", "unix://"+f.Socket)
	var commands []*cli.Command
	for _, list := range f.commands {
		commands = append(commands, list()...)
	}
	code := e.Run(f.t.Context(), commands, append([]string{"vzcluster"}, args...))
	return Result{code, stdout.String(), stderr.String()}
}

func NewEnv(stdout, stderr io.Writer) *command.Env {
	return &command.Env{
		Stdin: strings.NewReader(""), Stdout: stdout, Stderr: stderr,
		Getenv:     func(string) string { return "" },
		IsTerminal: func(any) bool { return false },
		Sleep:      func(ctx context.Context, _ time.Duration) error { return ctx.Err() },
	}
}

func OnTerminal(e *command.Env) { e.IsTerminal = func(any) bool { return true } }

// Sequence returns an answer that yields values in order and then repeats the last one.
func Sequence(values ...any) func() any {
	var mu sync.Mutex
	return func() any {
		mu.Lock()
		defer mu.Unlock()
		v := values[0]
		if len(values) > 1 {
			values = values[1:]
		}
		return v
	}
}

// ExecServer returns an exec handler that stores the request in got, echoes its input and exits with code.
func ExecServer(t *testing.T, code int, got *api.Exec) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		ws, err := websocket.Accept(w, r, nil)
		if err != nil {
			t.Error(err)
			return
		}
		defer ws.CloseNow()
		_, first, err := ws.Read(r.Context())
		if err == nil {
			err = json.Unmarshal(first, got)
		}
		for err == nil {
			var msg []byte
			if _, msg, err = ws.Read(r.Context()); err != nil {
				break
			}
			switch msg[0] {
			case api.ExecStdin:
				err = ws.Write(r.Context(), websocket.MessageBinary, append([]byte{api.ExecStdout}, msg[1:]...))
			case api.ExecStdinEnd:
				_ = ws.Write(r.Context(), websocket.MessageBinary, append([]byte{api.ExecStderr}, "bye\n"...))
				exit, _ := json.Marshal(api.ExecExit{Code: code})
				_ = ws.Write(r.Context(), websocket.MessageBinary, append([]byte{api.ExecDone}, exit...))
				_, _, err = ws.Read(r.Context())
			}
		}
	}
}

// Deleted reports whether the agent has received a DELETE request.
func (f *Agent) Deleted() bool {
	return slices.ContainsFunc(f.Requests, func(request string) bool { return strings.HasPrefix(request, "DELETE") })
}
