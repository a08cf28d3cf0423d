package container

import (
	"strings"
	"testing"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/cmd/vzcluster/internal/clitest"
)

func TestLs(t *testing.T) {
	f := newAgent(t, map[api.Route]any{api.RouteContainers: []api.Container{clitest.Web(), clitest.DB()}})
	for format, want := range map[string]string{
		"table": `ID   NAME  HOST   STATE    ADDRESS       RAM   CPUS  TEMPLATE   PORTS
101  web   host2  running  10.77.0.5/16  512M  1.5   debian-12  -
102  db    host1  stopped  -             2G    -     busybox    -
`,
		"wide": `ID   NAME  HOST   STATE    ADDRESS       RAM   CPUS  TEMPLATE   PORTS  GENERATION  MAC                UIDBASE  RESTARTS  FEATURES  STANDBY  LAG  MIGRATABLE  DETAIL
101  web   host2  running  10.77.0.5/16  512M  1.5   debian-12  -      3           02:76:7a:00:00:65  1048576  0         -         -        -    -           -
102  db    host1  stopped  -             2G    -     busybox    -      1           -                  0        0         -         -        -    -           -
`,
		"name": "web\ndb\n",
	} {
		if r := f.Run("ls", "-o", format); r.Code != 0 || r.Stdout != want {
			t.Errorf("%s: code %d, %s\n%s\nwant\n%s", format, r.Code, r.Stderr, r.Stdout, want)
		}
	}
	if r := f.Run("ls", "-o", "yaml"); !strings.HasPrefix(r.Stdout, "- id: 101\n  name: web\n") ||
		!strings.Contains(r.Stdout, "  ram: 536870912\n") {
		t.Errorf("yaml:\n%s", r.Stdout)
	}
}

func TestLsFilters(t *testing.T) {
	f := newAgent(t, map[api.Route]any{api.RouteContainers: []api.Container{clitest.Web(), clitest.DB()}})
	for args, want := range map[string]string{
		"ls -q": "101\n102\n", "ls db -q": "102\n", "ls 101 db -q": "101\n102\n", "ls web -o name": "web\n",
		"ls -aq": "101\n102\n", "ls --on host1 -q": "102\n", "ls -l tier -q": "101\n", "ls -l tier=back -q": "",
	} {
		if r := f.Run(strings.Fields(args)...); r.Code != 0 || r.Stdout != want {
			t.Errorf("%s: %+v, want %q", args, r, want)
		}
	}
	if r := f.Run("ls", "web", "nosuch"); r.Code != 3 || r.Stdout != "" ||
		!strings.Contains(r.Stderr, "container nosuch not found") {
		t.Errorf("a name that is none: %+v", r)
	}
}

func TestShowAndSet(t *testing.T) {
	c := clitest.Web()
	c.LastMove = &cluster.MoveResult{
		From: "host1", To: "host2", Mode: "live", DowntimeMS: 143.2, TotalMS: 2100, Bytes: 3 << 20,
	}
	f := newAgent(t, map[api.Route]any{api.RouteContainer: c, api.RouteSet: clitest.Web()})
	want := `id              101
name            web
host            host2
state           running
desired state   running
generation      3
template        debian-12
hostname        web
addresses       10.77.0.5/16
mac             02:76:7a:00:00:65
uid base        1048576
ram             512M
swap            0
cpus            1.5
cpu units       1024
disk            2G
labels          tier=front
created         2026-03-01T12:00:00Z
restart         on-failure
placement       host2 has the most room
last migration  host1 -> host2, live, downtime 143 ms, total 2100 ms, 3M
`
	if r := f.Run("show", "web"); r.Stdout != want {
		t.Errorf("show:\n%s\nwant\n%s", r.Stdout, want)
	}
	noted := clitest.Web()
	noted.Notes = []string{"its memory was not shrunk"}
	g := newAgent(t, map[api.Route]any{api.RouteContainer: c, api.RouteSet: noted})
	if r := g.Run("set", "web", "--ram", "1G"); r.Code != 0 || r.Stderr != "web: its memory was not shrunk\n" {
		t.Errorf("notes: %+v", r)
	}
	for args, want := range map[string]string{
		"set web --ram 1G":                    `{"ram":1073741824}`,
		"set web --cpus 0 --swap 0":           `{"cpus":0,"swap":0}`,
		"set web --name db --hostname h":      `{"hostname":"h","name":"db"}`,
		"set web --label a=b --label c=":      `{"labels":{"a":"b","c":""}}`,
		"set --cpuunits 5 web --disk 1G":      `{"cpuunits":5,"disk":1073741824}`,
		"set web --cpu-mask none --pids 50":   `{"cpu_mask":"","pids":50}`,
		"set web --net-in 0 --cpu-count 2":    `{"cpu_count":2,"net_in":0}`,
		"set web -H unix://SOCKET --ram 512K": `{"ram":524288}`,
	} {
		args = strings.ReplaceAll(args, "SOCKET", f.Socket)
		if r := f.Run(strings.Fields(args)...); r.Code != 0 || f.LastBody() != want {
			t.Errorf("%s sends %s, want %s (%+v)", args, f.LastBody(), want, r)
		}
	}
}
