package monitor

import (
	"strings"
	"testing"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/cmd/vzcluster/internal/clitest"
)

func TestStats(t *testing.T) {
	web := api.Stats{
		ID: 101, Name: "web", Host: "host1", At: clitest.At(0), CPUUsec: 1000, RAM: 64 << 20, RAMLimit: 1 << 30,
		MilliCPU: 1500, PIDs: 7, Waited: &api.StallTime{},
	}
	later := web
	later.At, later.CPUUsec, later.Written, later.Waited =
		clitest.At(1), 1000+250_000, 1<<20, &api.StallTime{CPU: 50_000, IO: 200_000}
	migrated := api.Stats{ID: 102, Name: "db", Host: "host2", At: clitest.At(1), RAM: 1 << 20, OOMKills: 2}
	answer := func() func() any { return clitest.Sequence([]api.Stats{web}, []api.Stats{later, migrated}) }
	f := newAgent(t, map[api.Route]any{api.RouteStats: answer()})
	want := `CTID  NAME  HOST   CPU %  CPUS  RAM  LIMIT  PIDS  OOM KILLS
101   web   host1  25.0   1.5   64M  1G     7     0
102   db    host2  -      -     1M   -      0     2
`
	if r := f.Run("stats", "--interval", "100ms"); r.Code != 0 || r.Stdout != want {
		t.Errorf("%+v\nwant\n%s", r, want)
	}
	web.Traffic = cluster.Traffic{LocalIn: 1 << 10, OutsideOut: 3 << 20}
	f = newAgent(t, map[api.Route]any{api.RouteStats: []api.Stats{web}})
	want = `CTID  NAME  HOST   LOCAL IN  LOCAL OUT  OUTSIDE IN  OUTSIDE OUT
101   web   host1  1K        0          0           3M
`
	if r := f.Run("stats", "--net"); r.Code != 0 || r.Stdout != want {
		t.Errorf("%+v\nwant\n%s", r, want)
	}
	f = newAgent(t, map[api.Route]any{api.RouteStats: answer()})
	if r := f.Run("stats", "101", "--interval", "100ms", "-o", "name"); r.Code != 0 || r.Stdout != "web\n" {
		t.Errorf("one: %+v", r)
	}
	if r := f.Run("stats", "none"); r.Code != 3 || !strings.Contains(r.Stderr, "container none is stopped") {
		t.Errorf("none: %+v", r)
	}
	if r := newAgent(t, map[api.Route]any{api.RouteStats: answer()}).Run("stats", "-o",
		"wide"); !strings.Contains(r.Stdout, "cpu 5% ram 0% io 20%") || !strings.Contains(r.Stdout, "  1M ") {
		t.Errorf("wide: %+v", r)
	}
	if r := f.Run("stats", "--interval", "1ms"); r.Code != 2 {
		t.Errorf("too short: %+v", r)
	}
}

func TestStatsHistory(t *testing.T) {
	h := api.UsageHistory{
		Host: "host1",
		Day: []api.UsagePoint{
			{End: clitest.At(0), Seconds: 900, MilliCPU: 1500, RAM: 1 << 30}, {End: clitest.At(900), Seconds: 900},
		},
		Minutes: []api.UsagePoint{{
			End: clitest.At(840), Seconds: 60, MilliCPU: 20, RAM: 64 << 20, Sent: 2048, Pressure: &api.Pressure{IO: 12},
		}},
	}
	f := newAgent(t, map[api.Route]any{api.RouteUsageHistory: h})
	r := f.Run("stats", "web", "--history", "-o", "wide")
	lines := strings.Split(strings.TrimSpace(r.Stdout), "\n")
	if r.Code != 0 || len(lines) != 3 || !strings.Contains(lines[1], "15m0s   150.0  1G") ||
		!strings.Contains(lines[2], "cpu 0% ram 0% io 12%") {
		t.Errorf("%+v", r)
	}
	if r := f.Run("stats", "--history"); r.Code != 2 {
		t.Errorf("of no container: %+v", r)
	}
	if r := newAgent(t, map[api.Route]any{api.RouteUsageHistory: api.UsageHistory{}}).Run("stats", "web",
		"--history"); !strings.Contains(r.Stdout, "no history yet") {
		t.Errorf("of a new one: %+v", r)
	}
}
