package sleep

import (
	"net/netip"
	"strings"
	"testing"
	"time"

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
		{runtime.Activity{Sent: 9}, ""},                                // pings
		{runtime.Activity{Opened: 9, Datagrams: 9, Incidental: 9}, ""}, // loopback and broadcasts
		{runtime.Activity{Timer: now.Add(time.Minute)}, ""},
		{runtime.Activity{Timer: now.Add(5 * time.Second)}, "timers"},
		{runtime.Activity{CPU: 10 * time.Second}, "10% of a core"},
		{runtime.Activity{Disk: 100 << 20}, "its disk"},
		{runtime.Activity{Opened: 1, Sent: 1}, "the network"},
		{runtime.Activity{Datagrams: 1}, "the network"},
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
		minutes time.Duration
	}{{time.Second, true, 1}, {0, false, 2}, {0, false, 4}, {0, false, 8}, {0, false, 8}, {time.Hour, false, 1}} {
		if w.woke(c.slept, c.planned); w.idleTime(oneMinute) != c.minutes*time.Minute {
			t.Errorf("after wake %d, the idle time is %s", i, w.idleTime(oneMinute))
		}
	}
	w.observe(noon.Add(-time.Hour), runtime.Activity{})
	w.failed(noon, "it failed")
	w.failed(noon, "it failed")
	if w.awake(noon.Add(19*time.Second), oneMinute, 0) == "" || w.awake(noon.Add(20*time.Second), oneMinute, 0) != "" {
		t.Errorf("after two failures, the next attempt is at %s", w.retry)
	}
}

func TestAlarm(t *testing.T) {
	hourly := cluster.SleepSettings{WakeEvery: 3600_000}
	for seconds, want := range map[time.Duration]bool{-70: false, -61: true, 5: true, 20: false} {
		if got := alarm(noon.Add(seconds*time.Second), time.Time{}, hourly); (got != "") != want {
			t.Errorf("%d s after the hour: %q", seconds, got)
		}
	}
	for seconds, want := range map[time.Duration]bool{-5: false, -1: true, 3600: true} {
		if got := alarm(noon.Add(seconds*time.Second), noon, oneMinute); (got != "") != want {
			t.Errorf("%d s after the timer: %q", seconds, got)
		}
	}
}
