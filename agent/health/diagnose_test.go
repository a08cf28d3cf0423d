package health

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/vzcluster/vzcluster/cluster/gossip"
	"github.com/vzcluster/vzcluster/cluster/raftstore"
)

// following returns the observation of a healthy follower of an idle cluster at a tick.
func following(tick int) observation {
	start := time.Date(2026, 1, 1, 0, 0, 0, 0, time.UTC)
	now := start.Add(time.Duration(tick) * time.Second)
	return observation{
		Progress: raftstore.Progress{Committed: 7, Applied: 7, Contact: now},
		now:      now, validFrom: start.Add(-time.Hour), validTo: start.AddDate(10, 0, 0), leader: "a",
		leaderCommitted: 7,
	}
}

func TestDiagnosis(t *testing.T) {
	silent := func(o *observation) { o.Contact = time.Time{} }
	for name, c := range map[string]struct {
		change func(o *observation, tick int)
		want   string // part of the reason; empty: never unhealthy
		after  int    // ticks during which there must be no reason yet
	}{
		"idle":         {func(*observation, int) {}, "", 0},
		"clock behind": {func(o *observation, _ int) { o.now = time.Unix(0, 0) }, "clock is wrong", 0},
		"clock ahead":  {func(o *observation, _ int) { o.now = o.now.AddDate(11, 0, 0) }, "clock is wrong", 0},
		"stalled":      {func(o *observation, _ int) { o.Stalled = true; silent(o) }, "disk is stalled", 0},
		"full":         {func(o *observation, _ int) { o.WriteErr = syscall.ENOSPC }, "disk is full", 0},
		"reserve low":  {func(o *observation, _ int) { o.Full = true }, "disk is full", 0},
		"read-only":    {func(o *observation, _ int) { o.WriteErr = syscall.EROFS }, "read-only file system", 0},
		"port blocked": {
			func(o *observation, _ int) { silent(o) }, "receives nothing from the leader a", threshold - 1,
		},
		"cut off": {
			func(o *observation, _ int) { silent(o); o.pingErr = syscall.ECONNREFUSED }, "no connection", threshold - 1,
		},
		"cannot call": {
			func(o *observation, _ int) { o.pingErr = context.DeadlineExceeded }, "cannot connect", threshold - 1,
		},
		"not applying": {func(o *observation, _ int) { o.Committed = 8 }, "does not apply", threshold},
		"no entries":   {func(o *observation, _ int) { o.leaderCommitted = 8 }, "does not apply", threshold},
		"leader hangs": {
			func(o *observation, _ int) { o.leader, o.leads, o.Committed = "", true, 8 }, "does not apply", threshold,
		},
		"leader idles":  {func(o *observation, _ int) { o.leader, o.leads = "", true; silent(o) }, "", 0},
		"no leader":     {func(o *observation, _ int) { o.leader, o.Committed = "", 8; silent(o) }, "", 0},
		"slow, but on":  {func(o *observation, i int) { o.Applied, o.Committed = uint64(i/threshold), 1000 }, "", 0},
		"new leaders":   {func(o *observation, i int) { o.leader = fmt.Sprint(i / threshold); silent(o) }, "", 0},
		"rare contacts": {func(o *observation, i int) { o.Contact = time.Unix(int64(i/threshold), 0) }, "", 0},
	} {
		t.Run(name, func(t *testing.T) {
			var d diagnosis
			var report gossip.Health
			for tick := range 5 * threshold {
				o := following(tick)
				c.change(&o, tick)
				if report = d.next(o); report.Reason != "" && (c.want == "" || tick < c.after) {
					t.Fatalf("false alarm at tick %d: %s", tick, report.Reason)
				}
			}
			if !strings.Contains(report.Reason, c.want) || report.Follows != (name == "reserve low") {
				t.Errorf("got %+v, want the reason %q", report, c.want)
			}
			if report = d.next(following(100)); report != (gossip.Health{}) {
				t.Errorf("after the repair: %+v", report)
			}
		})
	}
}

func TestAssess(t *testing.T) {
	type reports = map[string]gossip.Health
	leader, complaint := gossip.Health{Leads: true},
		gossip.Health{Unreachable: "a", Reason: "cannot connect", Outbound: true}
	for name, c := range map[string]struct {
		reports reports
		want    string
	}{
		"all healthy":            {reports{"a": leader, "b": {}, "c": {}}, ""},
		"one cannot connect":     {reports{"a": leader, "b": complaint, "c": {}}, "b"},
		"an early complaint":     {reports{"a": leader, "b": {Unreachable: "a"}, "c": {}}, ""},
		"nobody can connect":     {reports{"a": leader, "b": complaint, "c": {Unreachable: "a"}}, "a"},
		"half cannot connect":    {reports{"a": leader, "b": complaint, "c": complaint, "d": {}, "e": {}}, "b c"},
		"two hosts":              {reports{"a": leader, "b": complaint}, "b"},
		"the leader has a fault": {reports{"a": {Leads: true, Reason: "clock"}, "b": complaint}, "a"},
		"a fault of its own, too": {
			reports{"a": leader, "b": complaint, "c": {Unreachable: "a", Reason: "disk"}}, "a c",
		},
	} {
		if got := strings.Join(slices.Sorted(maps.Keys(assess(c.reports))), " "); got != c.want {
			t.Errorf("%s: unhealthy are %q, want %q", name, got, c.want)
		}
	}
}
