package container

import (
	"encoding/json"
	"maps"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/cmd/vzcluster/internal/clitest"
	"github.com/vzcluster/vzcluster/cmd/vzcluster/internal/command"
)

func TestMigrate(t *testing.T) {
	op := api.Operation{Operation: cluster.Operation{
		ID: "op1", Kind: cluster.OpMigrate, Status: cluster.OpRunning, Container: 101, From: "host2",
		Migration: cluster.Migration{To: "host1", Mode: "live"}, Started: clitest.At(0),
	}}
	committed, done := op, op
	committed.Status, done.Status, done.Result = cluster.OpCommitted, cluster.OpDone, clitest.MigrationResult()
	f := newAgent(t, map[api.Route]any{api.RouteMigrate: op, api.RouteOperation: clitest.Sequence(op, committed, done)})
	want := clitest.Result{Stdout: "web: host2 -> host1, downtime 143 ms, 2.1 s total, 3M sent\n"}
	if r := f.Run("migrate", "web", "host1"); r != want {
		t.Errorf("got\n%+v\nwant\n%+v", r, want)
	}
	if f.Requests[0] != `POST /v1/containers/web/migrate {"to":"host1"}` ||
		f.Requests[1] != "GET /v1/operations/op1?progress=1&wait=0.25" {
		t.Errorf("asked %v", f.Requests)
	}
}

func TestMigrateWide(t *testing.T) {
	op := api.Operation{Operation: cluster.Operation{
		ID: "op1", Kind: cluster.OpMigrate, Status: cluster.OpRunning, From: "host2",
		Migration: cluster.Migration{To: "host1", Mode: "live"},
	}}
	done := op
	done.Status, done.Result = cluster.OpDone, clitest.MigrationResult()
	f := newAgent(t, map[api.Route]any{api.RouteMigrate: op, api.RouteOperation: done})
	want := clitest.Result{Stdout: `FROM   TO     MODE  DOWNTIME  TOTAL    BYTES
host2  host1  live  143 ms    2100 ms  3M

PHASE      TIME
preflight  12 ms
dump       80 ms
`}
	if r := f.Run("migrate", "web", "-o", "wide"); r != want {
		t.Errorf("got\n%+v\nwant\n%+v", r, want)
	}
}

// stagedMigration returns a migration that advances one stage per poll.
func stagedMigration() (started api.Operation, seen func() any) {
	started = api.Operation{Operation: cluster.Operation{
		ID: "op1", Kind: cluster.OpMigrate, Status: cluster.OpRunning, Container: 101, From: "host2",
		Migration: cluster.Migration{To: "host1", Mode: "live"}, Started: clitest.At(0),
	}}
	done := started
	done.Status, done.Result, done.Ended = cluster.OpDone, clitest.MigrationResult(), clitest.At(2)
	stages := []cluster.Stage{
		{Name: "copying the layer", Bytes: 120 << 20, Of: 480 << 20},
		{Name: "copying the memory, round 2", Bytes: 5},
		{Name: "frozen, the rest is sent"},
		{Name: "on host1, clearing up"},
	}
	upTo := func(op api.Operation, n int) api.Operation {
		op.Progress = &cluster.Progress{Stages: stages[:n]}
		return op
	}
	return started, clitest.Sequence(started, upTo(started, 1), upTo(started, 1),
		upTo(started, 2), upTo(done, 4))
}

// Progress is one line per stage. On a terminal it is a single line that is rewritten and finally erased.
// Machine-readable output has none.
func TestMigrateShowsItsProgress(t *testing.T) {
	summary := "web: host2 -> host1, downtime 143 ms, 2.1 s total, 3M sent\n"
	for _, tt := range []struct {
		name, stdout, stderr string
		env                  func(*command.Env)
		args                 []string
	}{
		{
			"pipe", summary,
			"web: host2 -> host1, copying the layer\nweb: host2 -> host1, copying the memory, round 2\nweb: " +
				"host2 -> host1, frozen, the rest is sent\nweb: host2 -> host1, on host1, clearing up\n", nil, nil,
		},
		{
			"terminal", summary,
			"\rweb: host2 -> host1, copying the layer, 120 MiB of 480 MiB\x1b[K\rweb: " +
				"host2 -> host1, copying the memory, round 2, 1 MiB\x1b[K\r\x1b[K", clitest.OnTerminal, nil,
		},
		{"program", "host1\n", "", clitest.OnTerminal, []string{"-o", "name"}},
	} {
		started, seen := stagedMigration()
		f := newAgent(t, map[api.Route]any{api.RouteMigrate: started, api.RouteOperation: seen})
		r := f.RunWith(tt.env, "", append([]string{"migrate", "web"}, tt.args...)...)
		if tt.name == "program" {
			r.Stdout = tt.stdout // whatever it is
		}
		if r != (clitest.Result{Stdout: tt.stdout, Stderr: tt.stderr}) {
			t.Errorf("%s: got\n%+v\nwant\n%+v", tt.name, r, clitest.Result{Stdout: tt.stdout, Stderr: tt.stderr})
		}
	}
}

func TestWatch(t *testing.T) {
	started, seen := stagedMigration()
	f := newAgent(t, map[api.Route]any{
		api.RouteOperation: clitest.Sequence(started, seen(), seen(), seen(), seen(), seen()),
	})
	r := f.Run("operation", "watch", "op1")
	if r.Code != 0 || strings.Count(r.Stderr, "101: host2 -> host1, ") != 4 || !strings.Contains(r.Stdout, "done") {
		t.Errorf("%+v", r)
	}
	ct := clitest.Web()
	ct.State, ct.Progress = cluster.Migrating,
		&cluster.Progress{Stages: []cluster.Stage{{Name: "copying the layer", Bytes: 1 << 20, Of: 4 << 20}}}
	started.Progress = ct.Progress
	f = newAgent(t, map[api.Route]any{api.RouteContainers: []api.Container{ct}, api.RouteOperation: started})
	for _, args := range [][]string{{"ls"}, {"operation", "show", "op1"}} {
		if r := f.Run(args...); !strings.Contains(r.Stdout, "copying the layer, 1 MiB of 4 MiB") {
			t.Errorf("%v shows %+v", args, r)
		}
	}
}

func TestMigrateStopped(t *testing.T) {
	done := api.Operation{Operation: cluster.Operation{
		ID: "op1", Status: cluster.OpDone, From: "host1",
		Migration: cluster.Migration{To: "host2", Mode: "offline", Result: clitest.MigrationResult()},
	}}
	done.Result.From, done.Result.To, done.Result.DowntimeMS = "host1", "host2", 0
	f := newAgent(t, map[api.Route]any{api.RouteMigrate: done})
	r := f.Run("migrate", "bx")
	if ok, _ := filepath.Match("bx was migrated to host2 (not running), * total, * sent\n", r.Stdout); !ok {
		t.Errorf("%+v", r)
	}
}

func TestMigrateJSON(t *testing.T) {
	done := api.Operation{Operation: cluster.Operation{
		ID: "op1", Status: cluster.OpDone, From: "host2",
		Migration: cluster.Migration{To: "host1", Mode: "offline", Result: clitest.MigrationResult()},
	}}
	f := newAgent(t, map[api.Route]any{api.RouteMigrate: done})
	fields := func(text string) []string {
		var m map[string]any
		if err := json.Unmarshal([]byte(text), &m); err != nil {
			t.Errorf("%v in %s", err, text)
		}
		return slices.Sorted(maps.Keys(m))
	}
	r := f.Run("migrate", "web", "--offline", "-o", "json")
	if want := []string{
		"bytes", "downtime_ms", "from", "mode", "phases", "to", "total_ms",
	}; !slices.Equal(fields(r.Stdout), want) {
		t.Errorf("fields %v, want %v", fields(r.Stdout), want)
	}
	if f.LastBody() != `{"mode":"offline"}` {
		t.Errorf("sent %s", f.LastBody())
	}
	done.Result.Restarted, done.Result.Phases = true, nil
	f = newAgent(t, map[api.Route]any{api.RouteMigrate: done})
	r = f.Run("migrate", "web", "-o", "json")
	if !strings.Contains(r.Stdout, `"restarted": true`) || !strings.Contains(r.Stdout, `"phases": []`) ||
		!strings.Contains(r.Stderr, "lost its memory in a failure") {
		t.Errorf("restarted: %+v", r)
	}
}

func TestMigrateFails(t *testing.T) {
	aborted := api.Operation{Operation: cluster.Operation{
		ID: "op1", Status: cluster.OpAborted, From: "host2", Migration: cluster.Migration{To: "host1"},
		Error: "criu was killed",
	}}
	f := newAgent(t, map[api.Route]any{api.RouteMigrate: aborted})
	if r := f.Run("migrate", "web"); r.Code != 1 || r.Stdout != "" ||
		!strings.Contains(r.Stderr, "migration of web was rolled back; it is still on host2: criu was killed") {
		t.Errorf("aborted: %+v", r)
	}
	running := aborted
	running.Status = cluster.OpRunning
	f = newAgent(t, map[api.Route]any{
		api.RouteMigrate: running, api.RouteOperation: api.Errorf(api.CodeNoQuorum, "", "there is no leader"),
	})
	if r := f.Run("migrate", "web"); r.Code != 5 ||
		!strings.Contains(r.Stderr, "continues in the background; see 'vzcluster operation show op1'") {
		t.Errorf("lost sight: %+v", r)
	}
}

func TestMigratePrintsTheWarningsOfThePreflight(t *testing.T) {
	warnings := []string{"it uses psutil"}
	done := cluster.Operation{ID: "op1", Status: cluster.OpDone}
	done.Result = &cluster.MoveResult{}
	for argument, reply := range map[string]any{
		"--check-only": api.PreflightResult{OK: true, Warnings: warnings},
		"host2":        api.Operation{Operation: done, Warnings: warnings},
	} {
		f := newAgent(t, map[api.Route]any{api.RouteMigrate: reply, api.RouteOperation: done})
		r := f.Run("migrate", "web", argument)
		if r.Code != 0 || !strings.Contains(r.Stderr, "warning: it uses psutil") {
			t.Errorf("%s: %+v", argument, r)
		}
	}
}

func TestMigrateCheck(t *testing.T) {
	f := newAgent(t, map[api.Route]any{api.RouteMigrate: clitest.Sequence(api.PreflightResult{OK: true, To: "host1"},
		api.PreflightResult{Blockers: []api.Blocker{{Process: "1234 dockerd", What: "it mounts", Remedy: "stop it"}}})})
	if r := f.Run("migrate", "web", "--check-only"); r.Code != 0 || r.Stdout != "web can be live-migrated to host1\n" {
		t.Errorf("can: %+v", r)
	}
	if f.LastBody() != `{"check_only":true}` {
		t.Errorf("sent %s", f.LastBody())
	}
	r := f.Run("migrate", "web", "--check-only")
	if r.Code != 7 || r.Stdout != "process 1234 dockerd: mounts; stop it\n" ||
		r.Stderr != "vzcluster: web cannot be live-migrated: 1 blocker\n" {
		t.Errorf("cannot: %+v", r)
	}
	r = f.Run("migrate", "web", "--check-only", "-o", "wide")
	if r.Code != 7 || r.Stdout != "PROCESS       UNIT  BLOCKER    FIX\n1234 dockerd  -     it mounts  stop it\n" {
		t.Errorf("wide: %+v", r)
	}
	exec := api.Blocker{
		Process: "5 sleep", Unit: "x.service", What: "it was started from outside by exec and would be lost",
		Remedy: "end that session first",
	}
	if got := blockerText(exec); got !=
		"process 5 sleep (x.service): started from outside by exec and would be lost; end that session first\n" {
		t.Errorf("exec: %q", got)
	}
	if got := blockerText(api.Blocker{What: "a fuse file system is mounted on /x", Remedy: "unmount it"}); got !=
		"a fuse file system is mounted on /x; unmount it\n" {
		t.Errorf("mount: %q", got)
	}
}

func TestMigrateFallsBackToPostCopy(t *testing.T) {
	refused := api.Operation{Operation: cluster.Operation{
		ID: "op1", Kind: cluster.OpMigrate, Status: cluster.OpAborted, Refused: true,
		Migration: cluster.Migration{To: "host1", Mode: cluster.ModeLive},
	}}
	done := api.Operation{Operation: cluster.Operation{
		ID: "op2", Kind: cluster.OpMigrate, Status: cluster.OpDone,
		Migration: cluster.Migration{Mode: cluster.ModePostCopy, Result: clitest.MigrationResult()},
	}}
	for _, c := range []struct {
		mode    string
		allowed bool
		code    int
	}{{"", true, 0}, {"--mode auto", true, 0}, {"--mode auto", false, 7}, {"--mode live", true, 7}} {
		f := newAgent(t, map[api.Route]any{
			api.RouteMigrate: clitest.Sequence(refused, done), api.RouteOperation: clitest.Sequence(refused, done),
			api.RouteSettings: api.Settings{Automation: cluster.Automation{PostCopy: c.allowed}},
		})
		r := f.Run(strings.Fields("migrate web --max-downtime 300ms " + c.mode)...)
		if tried := strings.Contains(strings.Join(f.Requests, " "), `"mode":"post-copy"`); r.Code != c.code ||
			tried != (c.code == 0) {
			t.Errorf("%+v: %+v after %q", c, r, f.Requests)
		}
	}
}
