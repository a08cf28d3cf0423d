package admin

import (
	"strings"
	"testing"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/cmd/vzcluster/internal/clitest"
)

func TestHosts(t *testing.T) {
	f := newAgent(t, map[api.Route]any{api.RouteHosts: clitest.Hosts(), api.RouteHostState: clitest.Hosts()[1]})
	want := `NAME   STATE          ROLE    CONTAINERS  CPUS   RAM      DISK     USED RAM  ADDRESS        CPU CLASS
host1  active         leader  1           0/4    2G/8G    0/100G   1G        10.0.0.1:7443  amd-x86-64-v3-5f0c2a
host2  down,cordoned  voter   1           1.5/4  512M/8G  2G/100G  -         10.0.0.2:7443  amd-x86-64-v4-933548
`
	if r := f.Run("host", "list"); r.Stdout != want {
		t.Errorf("host list:\n%s\nwant\n%s", r.Stdout, want)
	}
	for verb, state := range map[string]string{"cordon": "cordoned", "activate": "active"} {
		r := f.Run("host", verb, "host2", "-o", "name")
		if sent := f.LastBody(); r.Code != 0 || r.Stdout != "host2\n" || sent != `{"state":"`+state+`"}` {
			t.Errorf("%s: %+v, sent %s", verb, r, sent)
		}
	}
}

func TestDrain(t *testing.T) {
	answers := func() map[api.Route]any {
		return map[api.Route]any{
			api.RouteContainers: []api.Container{clitest.Web()}, // migrated by the plan
			api.RouteDrain: clitest.Sequence(clitest.Plan(cluster.OpRunning, "", ""),
				clitest.Plan(cluster.OpRunning, "running", "")),
			api.RouteLeave: clitest.Sequence(clitest.Plan(cluster.OpRunning, "", ""),
				clitest.Plan(cluster.OpRunning, "running", "")),
			"GET /v1/operations/op9": clitest.Sequence(clitest.Plan(cluster.OpRunning, "done", "running"),
				clitest.Plan(cluster.OpDone, "done", "done")),
			"GET /v1/operations/mig": api.Operation{Operation: cluster.Operation{
				ID: "mig", Status: cluster.OpDone, Migration: cluster.Migration{Result: clitest.MigrationResult()},
			}},
		}
	}
	f := newAgent(t, answers())
	r := f.Run("host", "drain", "host2")
	want := `STEP  CONTAINER  FROM   TO     STATUS  REASON
1     web        host2  host1  -       room
2     db         host2  host1  -       room
[1/2] web: host2 -> host1: running
[1/2] web: host2 -> host1: done, downtime 143 ms
[2/2] db: host2 -> host1: running
[2/2] db: host2 -> host1: done, downtime 143 ms
`
	if r.Code != 0 || r.Stderr != want || !strings.Contains(r.Stdout, "1     web        host2  host1  done") {
		t.Errorf("got %d\n%s%s\nwant\n%s", r.Code, r.Stdout, r.Stderr, want)
	}
	if f.Requests[0] != `POST /v1/hosts/host2/drain {"dry_run":true,"parallel":2}` ||
		f.Requests[2] != `POST /v1/hosts/host2/drain {"dry_run":false,"parallel":2}` {
		t.Errorf("asked %v", f.Requests)
	}
	f = newAgent(t, answers())
	if r := f.RunWith(clitest.OnTerminal, "n\n", "host", "drain", "host2"); r.Code != 1 || len(f.Requests) != 2 ||
		!strings.Contains(r.Stderr, "run 2 migrations? [y/N]") {
		t.Errorf("refused: %+v after %v", r, f.Requests)
	}
	f = newAgent(t, answers())
	if r := f.RunWith(clitest.OnTerminal, "", "host", "drain", "-y", "host2"); r.Code != 0 ||
		strings.Contains(r.Stderr, "?") {
		t.Errorf("-y: %+v", r)
	}
	f = newAgent(t, answers())
	if r := f.Run("host", "drain", "host2", "--dry-run", "-o", "name"); r.Code != 0 || r.Stdout != "web\ndb\n" ||
		len(f.Requests) != 2 {
		t.Errorf("dry run: %+v after %v", r, f.Requests)
	}
	for args, last := range map[string]string{
		"host leave host2": "removed host2 from the cluster", "host leave host2 -n": "",
	} {
		f = newAgent(t, answers())
		if r := f.Run(strings.Fields(args)...); r.Code != 0 || !strings.Contains(r.Stderr, last) ||
			strings.Contains(r.Stderr, "cert status") != (last != "") ||
			last == "" && strings.Contains(r.Stderr, "removed") {
			t.Errorf("%s: %+v", args, r)
		}
	}
}

func TestImpossibleDrain(t *testing.T) {
	refused := api.Operation{Operation: cluster.Operation{
		Kind: cluster.OpDrain, Plan: cluster.Plan{Host: "host2"}, Status: cluster.OpDone,
		Error: "host2 cannot be emptied: 2 containers must stay: web: no room; big: no room",
	}}
	stays := []api.Container{clitest.Web(), clitest.DB(), clitest.Web()}
	stays[2].ID, stays[2].Name = 103, "big"
	f := newAgent(t, map[api.Route]any{api.RouteDrain: refused, api.RouteContainers: stays})
	want := "vzcluster: host2 cannot be emptied: 2 containers must stay: web: no room; big: no room\n"
	for _, args := range []string{"host drain host2", "host drain host2 -y", "host drain host2 --dry-run"} {
		f.Requests = nil
		if r := f.Run(strings.Fields(args)...); r != (clitest.Result{Code: 4, Stderr: want}) || len(f.Requests) != 2 {
			t.Errorf("%s: %+v after %v, want %s", args, r, f.Requests, want)
		}
	}
	if r := f.Run("host", "drain", "host2", "--dry-run", "-o", "json"); r.Code != 4 ||
		!strings.HasPrefix(r.Stdout, "{") {
		t.Errorf("json: %+v", r)
	}
}

func TestForcedLeaveListsAndAsks(t *testing.T) {
	loss := api.RemovedHost{
		Containers: []api.Container{
			{ID: 101, Spec: cluster.Spec{Name: "db"}},
			{ID: 102, Spec: cluster.Spec{Name: "old"}, Status: cluster.Status{Trashed: clitest.At(5)}},
		},
		Volumes: []api.Volume{{Name: "pgdata"}},
	}
	f := newAgent(t, map[api.Route]any{api.RouteHostRemovePreview: loss, api.RouteHostRemove: loss})
	for _, flags := range [][]string{{}, {"--dry-run"}} {
		r := f.Run(append([]string{"host", "leave", "h1", "--force"}, flags...)...)
		if (r.Code == 0) != (len(flags) > 0) || f.Deleted() {
			t.Errorf("with %v: %+v, requests %v", flags, r, f.Requests)
		}
		for _, word := range []string{"db", "in the trash", "pgdata", "powered off"} {
			if !strings.Contains(r.Stdout+r.Stderr, word) {
				t.Errorf("with %v, %q is not mentioned: %+v", flags, word, r)
			}
		}
	}
	if r := f.Run("host", "leave", "h1", "--force", "--yes"); r.Code != 0 || !f.Deleted() ||
		!strings.Contains(r.Stderr, "cert status") {
		t.Errorf("with --yes: %+v, requests %v", r, f.Requests)
	}
}

func TestHostSet(t *testing.T) {
	h := api.Host{Name: "h1", Reserve: cluster.Resources{MilliCPU: 500}}
	f := newAgent(t, map[api.Route]any{
		api.RouteHosts: []api.Host{h}, api.RouteHostSet: h, api.RouteHostPower: h,
		api.RouteHostRemovePreview: api.RemovedHost{},
		api.RouteHostRemove: api.RemovedHost{
			Kept: []api.Volume{{Name: "site", StaleWriter: cluster.StaleWriter{Container: "db (101)", Host: "h1"}}},
		},
	})
	r := f.Run("host", "set", "h1", "--label", "zone=b", "--reserve-ram", "2G", "--power", "command", "--power-hook",
		"switch")
	if got := f.LastBody(); r.Code != 0 || !strings.Contains(got, `"milli_cpu":500,"ram":2147483648`) ||
		!strings.Contains(got, `"power":{"method":"command","hook":"switch"}`) {
		t.Errorf("exit %d: %s%s", r.Code, got, r.Stderr)
	}
	if r := f.Run("host", "park", "h1"); r.Code != 0 || f.LastBody() != `{"on":false}` {
		t.Errorf("exit %d: %s", r.Code, f.LastBody())
	}
	if r := f.Run("host", "leave", "h1", "--force", "-y"); r.Code != 0 ||
		f.Requests[len(f.Requests)-1] != "DELETE /v1/hosts/h1" ||
		!strings.Contains(r.Stderr, "volume site stays locked because db (101) may still write to it") ||
		!strings.Contains(r.Stderr, "volume release site") {
		t.Errorf("exit %d: %v\n%s", r.Code, f.Requests, r.Stderr)
	}
}
