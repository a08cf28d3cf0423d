package main

import (
	"strings"
	"testing"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/cluster"
)

func TestStats(t *testing.T) {
	web := api.Stats{ID: 101, Name: "web", Host: "host1", At: at(0), CPUUsec: 1000, RAM: 64 << 20, RAMLimit: 1 << 30, MilliCPU: 1500, PIDs: 7, Waited: &api.Waited{}}
	later := web
	later.At, later.CPUUsec, later.Written, later.Waited = at(1), 1000+250_000, 1<<20, &api.Waited{CPU: 50_000, IO: 200_000}
	moved := api.Stats{ID: 102, Name: "db", Host: "host2", At: at(1), RAM: 1 << 20, OOMKills: 2}
	answer := func() func() any { return sequence([]api.Stats{web}, []api.Stats{later, moved}) }
	f := newFake(t, map[api.Route]any{api.RouteStats: answer()})
	want := `CTID  NAME  HOST   CPU %  CPUS  RAM  LIMIT  PIDS  OOM KILLS
101   web   host1  25.0   1.5   64M  1G     7     0
102   db    host2  -      -     1M   -      0     2
`
	if r := f.run("stats", "--interval", "100ms"); r.code != 0 || r.stdout != want {
		t.Errorf("%+v\nwant\n%s", r, want)
	}
	web.Traffic = cluster.Traffic{LocalIn: 1 << 10, OutsideOut: 3 << 20}
	f = newFake(t, map[api.Route]any{api.RouteStats: []api.Stats{web}})
	want = `CTID  NAME  HOST   LOCAL IN  LOCAL OUT  OUTSIDE IN  OUTSIDE OUT
101   web   host1  1K        0          0           3M
`
	if r := f.run("stats", "--net"); r.code != 0 || r.stdout != want {
		t.Errorf("%+v\nwant\n%s", r, want)
	}
	f = newFake(t, map[api.Route]any{api.RouteStats: answer()})
	if r := f.run("stats", "101", "--interval", "100ms", "-o", "name"); r.code != 0 || r.stdout != "web\n" {
		t.Errorf("one: %+v", r)
	}
	if r := f.run("stats", "none"); r.code != 3 || !strings.Contains(r.stderr, "container none is not running") {
		t.Errorf("none: %+v", r)
	}
	if r := newFake(t, map[api.Route]any{api.RouteStats: answer()}).run("stats", "-o", "wide"); !strings.Contains(r.stdout, "cpu 5% ram 0% io 20%") || !strings.Contains(r.stdout, "  1M ") {
		t.Errorf("wide: %+v", r)
	}
	if r := f.run("stats", "--interval", "1ms"); r.code != 2 {
		t.Errorf("too short: %+v", r)
	}
}

func TestStatsHistory(t *testing.T) {
	h := api.UsageHistory{
		Host:    "host1",
		Day:     []api.UsagePoint{{End: at(0), Seconds: 900, MilliCPU: 1500, RAM: 1 << 30}, {End: at(900), Seconds: 900}},
		Minutes: []api.UsagePoint{{End: at(840), Seconds: 60, MilliCPU: 20, RAM: 64 << 20, Sent: 2048, Pressure: &api.Pressure{IO: 12}}},
	}
	f := newFake(t, map[api.Route]any{api.RouteUsageHistory: h})
	r := f.run("stats", "web", "--history")
	lines := strings.Split(strings.TrimSpace(r.stdout), "\n")
	if r.code != 0 || len(lines) != 3 || !strings.Contains(lines[1], "15m0s   150.0  1G") || !strings.Contains(lines[2], "cpu 0% ram 0% io 12%") {
		t.Errorf("%+v", r)
	}
	if r := f.run("stats", "--history"); r.code != 2 {
		t.Errorf("of no container: %+v", r)
	}
	if r := newFake(t, map[api.Route]any{api.RouteUsageHistory: api.UsageHistory{}}).run("stats", "web", "--history"); !strings.Contains(r.stdout, "no history yet") {
		t.Errorf("of a new one: %+v", r)
	}
}
