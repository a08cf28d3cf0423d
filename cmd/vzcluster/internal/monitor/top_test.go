package monitor

import (
	"strings"
	"testing"
	"time"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/cmd/vzcluster/internal/clitest"
)

func TestTop(t *testing.T) {
	n := time.Duration(0)
	f := newAgent(t, map[api.Route]any{
		api.RouteProcesses: func() any {
			n += time.Second
			return []api.Process{
				{PID: 10, Inside: 1, State: "S", Command: "init"},
				{PID: 12, Inside: 7, State: "R", CPU: api.Duration(n), RAM: 3 << 20, Threads: 2, Command: "busy"},
			}
		},
		api.RouteProcessOwner: api.ProcessOwner{
			Container: 101, Name: "web", Process: api.Process{Inside: 7, Command: "busy"},
		},
	})
	r := f.Run("top", "web", "-d", "10ms")
	lines := strings.Split(r.Stdout, "\n")
	if r.Code != 0 || len(lines) < 3 || !strings.Contains(lines[1], "busy") || strings.Contains(lines[1], " 0.0 ") ||
		!strings.Contains(lines[2], "init") {
		t.Errorf("got %+v", r)
	}
	if r := f.Run("top", "web", "-o", "json"); r.Code != 0 || !strings.Contains(r.Stdout, `"inside": 7`) {
		t.Errorf("as JSON: %+v", r)
	}
	if r := f.Run("which", "12", "-o", "name"); r.Stdout != "web\n" ||
		f.Requests[len(f.Requests)-1] != "GET /v1/pids/12" {
		t.Errorf("got %+v, asked %v", r, f.Requests)
	}
	if r := f.Run("pid", "12"); !strings.Contains(r.Stdout, "101") || !strings.Contains(r.Stdout, "busy") {
		t.Errorf("got %+v", r)
	}
	for _, bad := range [][]string{{"pid", "x"}, {"pid", "0"}, {"top", "web", "-d", "0s"}} {
		if r := f.Run(bad...); r.Code != 2 {
			t.Errorf("%v: %+v", bad, r)
		}
	}
}

func TestTopContainers(t *testing.T) {
	idle, busy := api.Stats{ID: 101, Name: "idle", Host: "host1", At: clitest.At(0)},
		api.Stats{ID: 102, Name: "busy", Host: "host2", At: clitest.At(0)}
	idleNow, busyNow := idle, busy
	idleNow.At, busyNow.At, busyNow.CPUUsec = clitest.At(1), clitest.At(1), 500_000
	f := newAgent(t, map[api.Route]any{
		api.RouteStats: clitest.Sequence([]api.Stats{idle, busy}, []api.Stats{idleNow, busyNow}),
	})
	if r := f.Run("top", "-o", "name", "--delay", "1ms"); r.Code != 0 || r.Stdout != "busy\nidle\n" {
		t.Errorf("%+v", r)
	}
}
