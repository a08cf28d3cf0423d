package sleep

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/vzcluster/vzcluster/agent/worker/applied"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/runtime"
)

func TestWakeEvery(t *testing.T) {
	for seconds, want := range map[time.Duration]bool{-70: false, -61: true, 5: true, 20: false} {
		if got := scheduled(noon.Add(seconds*time.Second), time.Hour); got != want {
			t.Errorf("%d s after the hour: %t", seconds, got)
		}
	}
}

func TestTimersAtTheSameTimeWakeInTurn(t *testing.T) {
	all := []sleeper{{id: 0, timer: noon.Add(time.Hour)}, {id: 1}}
	for id := 2; id < 15; id++ {
		all = append(all, sleeper{id: id, timer: noon})
	}
	var early []time.Duration
	for now := noon.Add(-time.Minute); now.Before(noon.Add(time.Minute)); now = now.Add(time.Second) {
		for _, w := range planWakes(now, all) {
			all[w.id].waking = true
			early = append(early, noon.Sub(now))
		}
	}
	if got := fmt.Sprint(early); got != "[14s 13s 12s 11s 10s 9s 8s 7s 6s 5s 4s 3s 2s]" {
		t.Errorf("they wake this much before their timers: %s", got)
	}
}

func TestRelativeTimersGetTheirTime(t *testing.T) {
	c := &cluster.Container{}
	c.SleepSettings = tenMinutes
	asleep := applied.Asleep{Since: noon}
	var e entry
	wakes := func(after time.Duration, others ...sleeper) []plannedWake {
		now := noon.Add(after)
		return planWakes(now, append(others, e.sleeper(now, c, &asleep)))
	}
	if len(wakes(59*time.Minute)) != 0 || len(wakes(time.Hour)) != 1 {
		t.Error("it must wake after an hour")
	}
	if len(wakes(time.Hour, sleeper{waking: true})) != 0 {
		t.Error("it must wait until no other container wakes")
	}

	now := noon.Add(time.Hour)
	e.woke(now, asleep, true)
	for second := time.Duration(0); second <= maxDebt; second += time.Second {
		e.observe(now.Add(second), runtime.Activity{})
		why := e.awake(now.Add(second), tenMinutes, e.idleTime(tenMinutes))
		if (why == "") != (second == maxDebt) {
			t.Fatalf("after %s, the reason is %q", second, why)
		}
	}
}

func TestItWaitsForItsTimerUnlessAClientNeedsTheMemory(t *testing.T) {
	var e entry
	e.woke(noon, applied.Asleep{Since: noon, Timer: noon.Add(time.Minute)}, true)
	e.observe(noon, runtime.Activity{})
	now := noon.Add(20 * time.Second)
	if why := e.awake(now, tenMinutes, earlyIdle); !strings.Contains(why, "timer") {
		t.Errorf("the reason is %q", why)
	}
	if why := e.busy(now, tenMinutes, earlyIdle); why != "" {
		t.Errorf("it does not give way to a client: %s", why)
	}
}

func TestALateWakeWaitsForASlowCron(t *testing.T) {
	var w watch
	tomorrow := noon.Add(24 * time.Hour)
	w.woke(noon, applied.Asleep{Since: noon, Timer: noon.Add(-5 * time.Minute)}, true)
	w.observe(noon, runtime.Activity{Cron: runtime.CronJob{From: tomorrow, Until: tomorrow, Lag: time.Minute}})
	if w.waitsForTimer(noon.Add(59*time.Second)) == "" || w.waitsForTimer(noon.Add(time.Minute)) != "" {
		t.Error("it must stay awake for the lag of cron")
	}
}

func TestTurns(t *testing.T) {
	var turns turns
	for i, step := range []struct {
		leaves, id      int
		planned, begins bool
		waited          time.Duration
	}{
		{id: 1, planned: true, begins: true},
		{id: 2, planned: true},
		{id: 3, begins: true},
		{leaves: 1, id: 2, planned: true},
		{id: 2, planned: true, waited: longestYield, begins: true},
		{leaves: 2, id: 4, planned: true},
		{leaves: 3, id: 4, planned: true, begins: true},
	} {
		turns.leave(step.leaves)
		if got := turns.take(step.id, step.planned, step.waited); got != step.begins {
			t.Errorf("step %d: got %t", i, got)
		}
	}
}

func TestSleeperWithAFutureDateWakes(t *testing.T) {
	c := &cluster.Container{}
	c.SleepSettings = tenMinutes
	nextYear := noon.AddDate(1, 0, 0)
	var e entry
	got := e.sleeper(noon, c, &applied.Asleep{Since: nextYear, Timer: nextYear.Add(time.Hour)})
	if !got.inDebt || got.timer.After(noon) {
		t.Errorf("its timers wait for a year: %+v", got)
	}
}
