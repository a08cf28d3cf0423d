package reconcile

import (
	"slices"
	"testing"
	"time"

	"github.com/vzcluster/vzcluster/agent/worker/applied"
	"github.com/vzcluster/vzcluster/cluster"
)

func TestBackoffGrowsAndResets(t *testing.T) {
	var b applied.Backoff
	var delays []time.Duration
	for _, ran := range []time.Duration{0, 0, 59, 0, 0, 0, 0, 0, 60, 0} {
		b.Started = b.Due
		b = b.Ended(b.Started+ran*time.Second, time.Second, false)
		delays = append(delays, b.Delay/time.Second)
	}
	if want := []time.Duration{1, 2, 4, 8, 16, 32, 60, 60, 1, 2}; !slices.Equal(delays, want) {
		t.Errorf("the delays are %d, want %d", delays, want)
	}
}

func TestRestartPolicy(t *testing.T) {
	for _, c := range []struct {
		policy cluster.RestartPolicy
		clean  bool
		now    time.Duration
		do     verb
		wake   time.Duration
	}{
		{"", false, 9, doReport, 10},
		{"", false, 10, doStart, 0},
		{"", true, 9, doHalt, 0},
		{cluster.RestartNo, false, 10, doReport, 0},
		{cluster.RestartNo, true, 10, doHalt, 0},
		{cluster.RestartAlways, true, 9, doReport, 10},
		{cluster.RestartAlways, true, 10, doStart, 0},
	} {
		ct := &cluster.Container{
			Status: cluster.Status{
				Host: "h", Generation: 1, Epoch: 1, Desired: cluster.WantRunning, State: cluster.Running,
			}, Spec: cluster.Spec{Restart: c.policy},
		}
		l := observedState{
			Uptime: c.now, Applied: applied.State{
				Generation: 1, Epoch: 1, Failed: "why", Backoff: applied.Backoff{Due: 10, Clean: c.clean},
			},
		}
		if got := decide("h", ct, l); got.Do != c.do || got.Wake != c.wake {
			t.Errorf("%+v gives %+v", c, got)
		}
	}
}

// A guest cannot end its back-off by alternating between reboots and crashes.
func TestRebootsShareTheBackoff(t *testing.T) {
	const s = time.Second
	var b applied.Backoff
	var now time.Duration
	for i, run := range []struct {
		length, want time.Duration
		crash        bool
	}{
		{s, 0, false},
		{s, s, true},
		{s, 0, false},
		{s, 0, false},
		{s, 2 * s, false},
		{s, 4 * s, true},
		{s, 8 * s, false},
		{60 * s, 0, false},
		{s, 2 * s, true},
	} {
		now += run.length
		if run.crash {
			b = b.Ended(now, s, false)
		} else {
			b = b.Rebooted(now, s)
		}
		if b.Due-now != run.want || b.Reboot == run.crash {
			t.Errorf("run %d ends with %+v at %s, want a delay of %s", i, b, now, run.want)
		}
		now = b.Due
		b = backoffAfterStart(applied.State{Backoff: b}, applied.State{}, now, s)
	}
}
