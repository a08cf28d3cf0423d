package operation

import (
	"strings"
	"testing"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/cmd/vzcluster/internal/clitest"
)

func TestOperations(t *testing.T) {
	mig := api.Operation{Operation: cluster.Operation{
		ID: "m", Kind: cluster.OpMigrate, Status: cluster.OpDone, Container: 101, From: "host2",
		Migration: cluster.Migration{To: "host1", Mode: "live", Result: clitest.MigrationResult()},
		Started:   clitest.At(0), Ended: clitest.At(3),
	}}
	drain := clitest.Plan(cluster.OpFailed, "done", "failed")
	f := newAgent(t, map[api.Route]any{
		api.RouteOperations: []api.Operation{mig, drain}, "GET /v1/operations/m": mig, "GET /v1/operations/op9": drain,
	})
	want := `ID   KIND     STATUS  TARGET               STARTED               DETAIL
m    migrate  done    101 host2 -> host1   2026-03-01T12:00:00Z  -
op9  drain    failed  host2, 2 migrations  2026-03-01T12:00:00Z  -
`
	if r := f.Run("op", "ls"); r.Stdout != want {
		t.Errorf("list:\n%s\nwant\n%s", r.Stdout, want)
	}
	if r := f.Run("operation", "show", "m"); !strings.Contains(r.Stdout, "PHASE      TIME\npreflight  12 ms\n") {
		t.Errorf("migration:\n%s", r.Stdout)
	}
	if r := f.Run("operation", "show", "op9"); !strings.Contains(r.Stdout,
		"2     db         host2  host1  failed  room\n") {
		t.Errorf("drain:\n%s", r.Stdout)
	}
}
