package admin

import (
	"strings"
	"testing"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/cluster"
)

func TestCapacity(t *testing.T) {
	f := newAgent(t, map[api.Route]any{api.RouteCapacity: api.CapacityReply{Now: 12, AfterLoss: 7, Worst: "host2"}})
	r := f.Run("capacity", "--ram", "2G", "--cpus", "2", "--group", "web")
	if r.Code != 0 || !strings.Contains(r.Stdout, "12") || !strings.Contains(r.Stdout, "7") ||
		!strings.Contains(r.Stdout, "host2") {
		t.Errorf("capacity: %+v", r)
	}
	if asked := f.LastBody(); !strings.Contains(asked, `"ram":2147483648`) ||
		!strings.Contains(asked, `"group":"web"`) {
		t.Errorf("it asked for %s", asked)
	}
	if r := f.Run("capacity", "--ram", "much"); r.Code != 2 {
		t.Errorf("a bad size: %+v", r)
	}
}

func TestWhatIf(t *testing.T) {
	reply := api.WhatIfReply{
		Host: "host2", Why: "it would be survived", Protected: 1,
		Homes: []cluster.Move{{Container: 101, Name: "web", To: "host1"}},
	}
	reply.HostLoss = api.HostLoss{Quorum: true, Outcomes: []api.Outcome{
		{Container: 101, Name: "web", What: api.StaysDown},
		{Container: 102, Name: "db", What: api.StaysDown},
		{Container: 103, Name: "mail", What: api.FailsOver, Host: "host3", LostMS: new(int64(2300))},
	}}
	f := newAgent(t, map[api.Route]any{api.RouteWhatIf: func() any { return reply }})
	if r := f.Run("whatif", "host-dies", "host2"); r.Code != 0 || !strings.Contains(r.Stdout, "host1") ||
		!strings.Contains(r.Stdout, "fails over  host3  2.3s") ||
		!strings.Contains(r.Stderr, "quorum would survive; 1 container would fail over, and 2 would stay down") {
		t.Errorf("a loss that would be survived: %+v", r)
	}
	reply.Why, reply.Unplaced = "db would fit nowhere", []api.Unplaced{{Container: 102, Name: "db", Why: "no room"}}
	if r := f.Run("whatif", "host-dies", "host2"); r.Code != 4 || !strings.Contains(r.Stdout, "no room") ||
		!strings.Contains(r.Stderr, "db would fit nowhere") {
		t.Errorf("one that would not: %+v", r)
	}
}
