package admin

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/cmd/vzcluster/internal/clitest"
)

func TestPlansAreSavedAndActedOn(t *testing.T) {
	op := api.Operation{Operation: cluster.Operation{
		ID: "p1", Kind: cluster.OpRebalance, Status: cluster.OpProposed,
		Plan: cluster.Plan{
			Steps: []cluster.Move{{
				Name: "web", From: "h1", To: "h2", Why: "h1 is 80% full", Status: cluster.StepWithdrawn,
				Reason: "web is on h3 now",
			}},
		},
	}}
	f := newAgent(t, map[api.Route]any{
		api.RouteRebalance: op, api.RoutePlanAction: op,
		api.RouteOperations: []api.Operation{op, {Operation: cluster.Operation{ID: "m", Kind: cluster.OpMigrate}}},
	})
	r := f.Run("rebalance", "--save", "--partial", "--imbalance", "7")
	if got := f.LastBody(); r.Code != 0 || !strings.Contains(got, `"save":true,"partial":true,"imbalance":7`) ||
		!strings.Contains(r.Stderr, "plan approve p1") {
		t.Errorf("exit %d: %s\n%s", r.Code, got, r.Stderr)
	}
	if r := f.Run("plan", "ls", "-o", "name"); r.Stdout != "p1\n" {
		t.Errorf("plan ls names %q", r.Stdout)
	}
	for _, verb := range []string{"approve", "reject", "pause", "resume", "stop"} {
		r := f.Run("plan", verb, "p1")
		if got := f.Requests[len(f.Requests)-1]; r.Code != 0 || got != "POST /v1/plans/p1/"+verb ||
			!strings.Contains(r.Stdout, "web is on h3 now") {
			t.Errorf("%s: exit %d, asked %s: %s", verb, r.Code, got, r.Stdout)
		}
	}
	if r := f.Run("rebalance", "--imbalance", "0"); r.Code != 2 {
		t.Errorf("an imbalance of nothing: exit %d", r.Code)
	}
}

// A plan without migrations can still run a hook, or wait for a migration that brings a container.
func TestOnlyTheLeaderDecidesWhetherAPlanIsSaved(t *testing.T) {
	nothing := api.Operation{Operation: cluster.Operation{Status: cluster.OpDone}}
	saved := api.Operation{Operation: cluster.Operation{ID: "p1", Status: cluster.OpProposed}}
	oneStep := nothing
	oneStep.Steps = []cluster.Move{{Name: "web", From: "h1", To: "h2"}}
	for line, route := range map[string]api.Route{
		"maintain --save h1": api.RouteMaintain, "host drain --save h1": api.RouteDrain,
		"rebalance --save": api.RouteRebalance, "consolidate --save": api.RouteConsolidate,
	} {
		run := func(preview, result api.Operation) clitest.Result {
			return newAgent(t, map[api.Route]any{
				route: clitest.Sequence(preview, result), api.RouteHosts: clitest.Hosts(),
				api.RouteContainers: []api.Container{},
			}).Run(strings.Fields(line)...)
		}
		if r := run(nothing, saved); r.Code != 0 || !strings.Contains(r.Stderr, "plan approve p1") {
			t.Errorf("%s after an empty preview: %+v", line, r)
		}
		if r := run(oneStep, nothing); r.Code != 0 || strings.Contains(r.Stderr, "saved plan") {
			t.Errorf("%s with nothing left to do: %+v", line, r)
		}
	}
}

func TestMaintenanceOfAnEmptyHostNeedsConfirmation(t *testing.T) {
	f := newAgent(t, map[api.Route]any{
		api.RouteMaintain: api.Operation{Operation: cluster.Operation{Status: cluster.OpDone}},
	})
	r := f.RunWith(clitest.OnTerminal, "n\n", "maintain", "--hook", "reboot", "h1")
	if r.Code == 0 || !strings.Contains(r.Stderr, "maintain h1?") || len(f.Requests) != 1 {
		t.Errorf("%+v after the requests %q", r, f.Requests)
	}
}

func TestSettingsChangeOnlyGivenFlags(t *testing.T) {
	s := api.Settings{
		Policy: cluster.Policy{Placement: cluster.Pack}, Automation: cluster.Automation{Rebalance: true, Spare: 9},
	}
	f := newAgent(t, map[api.Route]any{api.RouteSettings: s, api.RouteSettingsUpdate: s})
	r := f.Run("settings", "set", "--rebalance=false", "--consolidate", "--hold", "30s", "--window", "22:00-04:00")
	if got := f.LastBody(); r.Code != 0 || !strings.Contains(got, `"placement":"pack"`) || !strings.Contains(got,
		`"automation":{"consolidate":true,"window":{"from":1320,"to":240},"hold_ms":30000,"spare":9}`) {
		t.Errorf("exit %d: %s%s", r.Code, got, r.Stderr)
	}
	if r := f.Run("settings", "set"); r.Code != 2 {
		t.Errorf("nothing to change: exit %d", r.Code)
	}
	if r := f.Run("settings"); r.Code != 0 || r.Stdout != f.Run("settings", "show").Stdout {
		t.Errorf("without a word more: %+v", r)
	}
}

func TestConsolidate(t *testing.T) {
	nothing := api.Operation{
		Operation: cluster.Operation{Kind: cluster.OpConsolidate, Error: "no host can be freed: none has containers"},
	}
	f := newAgent(t, map[api.Route]any{api.RouteConsolidate: func() any { return nothing }})
	if r := f.RunWith(clitest.OnTerminal, "", "consolidate", "--max",
		"2"); r != (clitest.Result{Stdout: "no host can be freed: none has containers\n"}) {
		t.Errorf("nothing to do: %+v", r)
	}
	if f.LastBody() != `{"dry_run":false,"max":2,"parallel":2}` {
		t.Errorf("sent %s", f.LastBody())
	}
	failed := clitest.Plan(cluster.OpFailed, "done", "failed")
	failed.Error = "db cannot be moved"
	f = newAgent(t, map[api.Route]any{
		api.RouteConsolidate: clitest.Sequence(clitest.Plan(cluster.OpRunning, "", ""), failed),
		api.RouteOperation:   api.Errorf(api.CodeNotFound, "", "gone"),
	})
	if r := f.Run("consolidate"); r.Code != 1 || !strings.Contains(r.Stderr,
		"consolidation failed: db cannot be moved") || !strings.Contains(r.Stdout, "failed") {
		t.Errorf("failed: %+v", r)
	}
}

func TestDryRunOfConsolidatePredictsSavings(t *testing.T) {
	nothing := api.Operation{Operation: cluster.Operation{Kind: cluster.OpConsolidate}}
	five := api.Footprint{Hosts: 5, Watts: 900}
	saves := api.Savings{ByLimits: five, ByDemand: api.Footprint{Hosts: 2, Watts: 300}}
	unmeasured := api.Savings{ByLimits: five, ByDemand: five, Unmeasured: 7}
	for want, answer := range map[string]any{
		"save 3 more hosts and 600 W: the containers would need 2 hosts (300 W) instead of 5 hosts (900 W)": saves,
		"save no further host\nthe demand of 7 containers is not measured yet":                              unmeasured,
		"warning: failed to predict": api.Errorf(api.CodeNotFound, "", "the agent is older"),
	} {
		f := newAgent(t, map[api.Route]any{api.RouteConsolidate: nothing, api.RouteSavings: answer})
		if r := f.Run("consolidate", "--dry-run"); r.Code != 0 || !strings.Contains(r.Stderr, want) {
			t.Errorf("got %+v, want %q", r, want)
		}
	}
}

func TestReadPlan(t *testing.T) {
	file := filepath.Join(t.TempDir(), "plan.json")
	if steps, err := readPlan(""); steps != nil || err != nil {
		t.Errorf("without a file: %v, %v", steps, err)
	}
	if _, err := readPlan(file); api.CodeOf(err) != api.CodeUsage {
		t.Errorf("a file that is not there: %v", err)
	}
	for body, want := range map[string]int{
		`{"steps":[{"container":101,"from":"host1","to":"host2"}]}`: 1, `{"steps":[]}`: 0, `no JSON`: 0,
	} {
		if err := os.WriteFile(file, []byte(body), 0o600); err != nil {
			t.Fatal(err)
		}
		steps, err := readPlan(file)
		if len(steps) != want || (err == nil) != (want > 0) {
			t.Errorf("%s: %v, %v", body, steps, err)
		}
	}
}

func TestPauseIsPrintedOnce(t *testing.T) {
	plan := func(status cluster.OperationStatus) api.Operation {
		return api.Operation{Operation: cluster.Operation{
			ID: "p1", Kind: cluster.OpMaintain, Status: status, Error: "h1 is empty",
		}}
	}
	next := []cluster.OperationStatus{cluster.OpPaused, cluster.OpPaused, cluster.OpDone}
	r := newAgent(t, map[api.Route]any{
		api.RouteMaintain: plan(cluster.OpRunning),
		api.RouteOperation: func() any {
			defer func() { next = next[1:] }()
			return plan(next[0])
		},
	}).Run("maintain", "--yes")
	if strings.Count(r.Stderr, "paused: h1 is empty; continue it with 'vzcluster plan resume p1'") != 1 {
		t.Errorf("%+v", r)
	}
}
