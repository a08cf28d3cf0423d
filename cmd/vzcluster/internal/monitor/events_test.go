package monitor

import (
	"testing"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/cmd/vzcluster/internal/clitest"
)

func TestEvents(t *testing.T) {
	f := newAgent(t, map[api.Route]any{
		api.RouteEvents: api.EventPage{Events: []api.Event{
			{
				ID: 7, Time: clitest.At(5), Type: "limit.hit", Project: "default", Container: 101, Name: "web",
				Message: "it hit its limit of 40 processes", Count: 3,
			},
			{
				ID: 8, Time: clitest.At(1), Type: "request.change", User: "alice", Address: "192.0.2.7",
				Message: "alice asked to drain host2", Detail: "with force", Count: 1,
			},
		}},
		api.RouteBeancounters: []api.Beancounter{
			{Name: "numproc", Held: 5, MaxHeld: 9, Barrier: 40, Limit: 40, Failures: 3},
			{Name: "kmemsize", Held: 1, MaxHeld: 2, Barrier: -1, Limit: -1},
		},
	})
	want := `TIME                  TYPE            PROJECT  CONTAINER  USER               EVENT
2026-03-01T12:00:01Z  request.change  -        -          alice (192.0.2.7)  alice asked to drain host2 with force
2026-03-01T12:00:05Z  limit.hit       default  web (101)  -                  it hit its limit of 40 processes (3 times)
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
