package monitor

import (
	"testing"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/cmd/vzcluster/internal/clitest"
)

func TestEvents(t *testing.T) {
	f := newAgent(t, map[api.Route]any{
		api.RouteEvents:       []api.LimitEvent{{First: clitest.At(0), Last: clitest.At(5), Host: "host2", Container: 101, Name: "web", Resource: "numproc", What: "it hit its limit of 40 processes", Times: 3}},
		api.RouteBeancounters: []api.Beancounter{{Name: "numproc", Held: 5, MaxHeld: 9, Barrier: 40, Limit: 40, Failures: 3}, {Name: "kmemsize", Held: 1, MaxHeld: 2, Barrier: -1, Limit: -1}},
	})
	want := `LAST                  CONTAINER  COUNT  EVENT
2026-03-01T12:00:05Z  web (101)  3      it hit its limit of 40 processes
`
	if r := f.Run("events", "web"); r.Stdout != want || r.Code != 0 {
		t.Errorf("events: %+v", r)
	}
	want = `RESOURCE  HELD  MAXHELD  BARRIER    LIMIT      FAILCNT  LAST
numproc   5     9        40         40         3        -
kmemsize  1     2        unlimited  unlimited  0        -
`
	if r := f.Run("ubc", "web"); r.Stdout != want || r.Code != 0 {
		t.Errorf("ubc: %+v", r)
	}
}
