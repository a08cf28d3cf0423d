package sleep

import (
	"net/netip"
	"strings"
	"testing"
	"time"

	"github.com/vzcluster/vzcluster/agent/worker/applied"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/runtime"
)

var (
	noon      = time.Date(2026, 1, 1, 12, 0, 0, 0, time.UTC)
	oneMinute = cluster.SleepSettings{SleepAfter: 60_000}
)

func TestWhatKeepsAContainerAwake(t *testing.T) {
	now := noon.Add(100 * time.Second)
	for _, c := range []struct {
		activity runtime.Activity
		want     string
	}{
		{runtime.Activity{CPU: time.Second, Disk: 1 << 20}, ""},
		{runtime.Activity{Sent: 9}, ""}, // pings
		{runtime.Activity{Opened: 9, Datagrams: runtime.Datagrams{Read: 9, GroupRead: 4, Sent: 5, Loopback: 5}}, ""},
		{runtime.Activity{Cron: runtime.CronJob{From: now.Add(time.Minute), Until: now.Add(2 * time.Minute)}}, ""},
		{runtime.Activity{Cron: runtime.CronJob{From: now.Add(-time.Minute), Until: now.Add(time.Second)}}, "cron"},
		{runtime.Activity{KeptAwakeBy: runtime.GuestProcess{PID: 7, Name: "flock"}}, `process 7 ("flock")`},
		{runtime.Activity{Timer: now.Add(time.Minute)}, ""},
		{runtime.Activity{Timer: now.Add(5 * time.Second)}, "timers"},
		{runtime.Activity{CPU: 10 * time.Second}, "10% of a core"},
		{runtime.Activity{Disk: 100 << 20}, "its disk"},
		{runtime.Activity{Opened: 1, Sent: 1}, "the network"},
		{runtime.Activity{Datagrams: runtime.Datagrams{Read: 1}}, "the network"},
		{runtime.Activity{Peer: netip.MustParseAddrPort("192.0.2.7:22")}, "connection to 192.0.2.7:22"},
	} {
		var w watch
		w.observe(noon, runtime.Activity{})
		w.observe(now, c.activity)
		got := w.awake(now, oneMinute, time.Minute)
		if !strings.Contains(got, c.want) || (got == "") != (c.want == "") {
			t.Errorf("%+v: the reason is %q, want %q", c.activity, got, c.want)
		}
	}
}

func TestBackOff(t *testing.T) {
	var w watch
	for i, c := range []struct {
		slept   time.Duration
		planned bool
		seconds time.Duration
	}{{time.Second, true, 1}, {0, false, 2}, {0, false, 4}, {0, false, 8}, {0, false, 8}, {time.Hour, false, 1}} {
		w.woke(noon.Add(c.slept), applied.Asleep{Since: noon}, c.planned)
		if got := w.idleTime(cluster.SleepSettings{SleepAfter: 1000}); got != c.seconds*time.Second {
			t.Errorf("after wake %d, the idle time is %s", i, got)
		}
		if got := w.idleTime(oneMinute); got != time.Minute {
			t.Errorf("after wake %d, an idle time of a minute is %s", i, got)
		}
	}
	w = watch{}
	w.observe(noon.Add(-time.Hour), runtime.Activity{})
	w.failed(noon, "it failed")
	w.failed(noon, "it failed")
	if w.awake(noon.Add(19*time.Second), oneMinute, 0) == "" || w.awake(noon.Add(20*time.Second), oneMinute, 0) != "" {
		t.Errorf("after two failures, the next attempt is at %s", w.retry)
	}
}
