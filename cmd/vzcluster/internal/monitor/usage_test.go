package monitor

import (
	"strings"
	"testing"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/cmd/vzcluster/internal/clitest"
)

func TestUsage(t *testing.T) {
	totals := api.UsageTotals{RunningHours: 744, StoppedHours: 0.000001, CPUSeconds: 12.5, OutsideOutBytes: 3 << 40}
	f := newAgent(t, map[api.Route]any{api.RouteUsage: api.UsageReport{
		Month:    "2026-03",
		Projects: []api.ProjectRecord{{Project: "acme", ProjectDeleted: true, Containers: 1, UsageTotals: totals}},
		Containers: []api.ContainerRecord{
			{Project: "acme", ProjectDeleted: true, ID: 101, Name: "web", Created: clitest.At(0), UsageTotals: totals},
		},
	}})
	const (
		header = "running_hours,sleeping_hours,suspended_hours,stopped_hours,unknown_hours,pending_hours,trash_hours," +
			"ram_gib_hours,cpu_core_hours,disk_gib_hours,cpu_seconds," +
			"outside_in_bytes,outside_out_bytes,local_in_bytes,local_out_bytes\n"
		values = "744,0,0,0.000001,0,0,0,0,0,0,12.5,0,3298534883328,0,0\n"
	)
	for line, want := range map[string]string{
		"usage -o csv": "month,project,project_deleted,id,name,created,destroyed,origin," + header +
			"2026-03,acme,true,101,web,2026-03-01T12:00:00Z,,0," + values,
		"-o csv usage --totals": "month,project,project_deleted,containers," + header + "2026-03,acme,true,1," + values,
	} {
		if r := f.Run(strings.Fields(line)...); r.Stdout != want || r.Code != 0 {
			t.Errorf("%s: %+v", line, r)
		}
	}
	if r := f.Run("usage"); !strings.Contains(r.Stdout, "101  web   acme (deleted)  744.00") {
		t.Errorf("the table: %+v", r)
	}
	for _, args := range [][]string{{"usage", "--month", ""}, {"df", "-o", "csv"}} {
		if r := f.Run(args...); r.Code != 2 {
			t.Errorf("%q: %+v", args, r)
		}
	}
}

func TestCSVCellsAreNoFormulas(t *testing.T) {
	for text, want := range map[string]string{
		"=1+1": "'=1+1", "+1": "'+1", "-1": "'-1", "@a": "'@a", " =1": "' =1", "web-1": "web-1", "": "",
	} {
		if got := csvCell(text); got != want {
			t.Errorf("%q becomes %q, want %q", text, got, want)
		}
	}
}
