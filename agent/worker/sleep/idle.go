package sleep

import (
	"fmt"
	"time"

	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/runtime"
)

// An idle container stays below these rates. Its init and its databases always do a little work.
const (
	idleCPU  = 0.02     // of a core
	idleDisk = 32 << 10 // bytes per second
)

const (
	// A container wakes timerLead before its timer, and does not fall asleep within timerMargin of it.
	timerLead, timerMargin = 2 * time.Second, 10 * time.Second
	// shortSleep is too short to be worth its checkpoint. Each one in a row doubles the idle time, up to maxDoublings.
	shortSleep, maxDoublings = time.Minute, 3
	// The delay after a failed checkpoint doubles from firstRetry to lastRetry.
	firstRetry, lastRetry = 10 * time.Second, time.Hour
)

// watch follows the activity of one container. Its zero value has seen nothing.
type watch struct {
	last    runtime.Activity
	sampled time.Time // of last; zero: there is no sample of the current run
	active  time.Time // when it was last seen active
	what    string    // that activity, such as "used the network"

	shortSleeps int           // in a row
	failure     string        // of the last checkpoint
	delay       time.Duration // after that failure
	retry       time.Time
}

// touch records an activity.
func (w *watch) touch(now time.Time, what string) {
	w.active = now
	w.what = what
}

// observe adds a sample.
func (w *watch) observe(now time.Time, a runtime.Activity) {
	if w.sampled.IsZero() || a.CPU < w.last.CPU {
		w.touch(now, "began to run")
	} else if what := activeBetween(w.last, a, now.Sub(w.sampled)); what != "" {
		w.touch(now, what)
	}
	w.last = a
	w.sampled = now
}

// activeBetween describes the activity between two samples, or returns "".
func activeBetween(was, now runtime.Activity, elapsed time.Duration) string {
	seconds := max(elapsed.Seconds(), 1) // a rate over a moment says little
	switch cpu := (now.CPU - was.CPU).Seconds() / seconds; {
	case now.Peer.IsValid() || was.Peer.IsValid():
		return "had an open connection"
	case usedNetwork(was, now):
		return "used the network"
	case cpu > idleCPU:
		return fmt.Sprintf("used %.0f%% of a core", 100*cpu)
	case float64(now.Disk-was.Disk)/seconds > idleDisk:
		return "used its disk"
	}
	return ""
}

// usedNetwork reports whether a container has probably exchanged data with the outside. Pings, address resolution and
// broadcasts do not count.
func usedNetwork(was, now runtime.Activity) bool {
	connected := now.Opened > was.Opened && now.Sent > was.Sent
	queuedDatagrams := now.Unread > was.Unread
	exchangedDatagrams := now.Datagrams-was.Datagrams > now.Incidental-was.Incidental
	return connected || queuedDatagrams || exchangedDatagrams
}

// woke records the end of a sleep. Planned wakes do not lengthen the idle time.
func (w *watch) woke(slept time.Duration, planned bool) {
	w.sampled = time.Time{}
	if slept >= shortSleep {
		w.shortSleeps = 0
	} else if !planned {
		w.shortSleeps = min(w.shortSleeps+1, maxDoublings)
	}
}

// failed records why the container could not sleep, or with "" that it could.
func (w *watch) failed(now time.Time, why string) {
	w.failure = why
	w.delay = min(max(2*w.delay, firstRetry), lastRetry)
	if why == "" {
		w.delay = 0
	}
	w.retry = now.Add(w.delay)
}

// awake returns why a container must not sleep yet, or "". It must have been idle for the given time.
func (w *watch) awake(now time.Time, s cluster.SleepSettings, idle time.Duration) string {
	round := func(d time.Duration) time.Duration { return max(d, time.Second).Round(time.Second) }
	switch quiet := now.Sub(w.active); {
	case w.sampled.IsZero():
		return "it has just begun to run"
	case w.last.Peer.IsValid():
		return openConnection(w.last)
	case now.Before(w.retry):
		return fmt.Sprintf("%s; the next attempt is in %s", w.failure, round(w.retry.Sub(now)))
	case quiet < idle:
		why := fmt.Sprintf("it %s %s ago, and sleeps in %s", w.what, quiet.Round(time.Second), round(idle-quiet))
		if idle > s.SleepAfter.Duration() {
			why += " because it was woken again and again"
		}
		return why
	case !w.last.Timer.IsZero() && w.last.Timer.Sub(now) < timerMargin:
		return "one of its timers is about to expire"
	case scheduled(now, s.WakeEvery.Duration()):
		return "--wake-every keeps it awake now"
	}
	return ""
}

func openConnection(a runtime.Activity) string {
	return "it has an open connection to " + a.Peer.String()
}

// idleTime returns how long the container must be idle before it sleeps.
func (w *watch) idleTime(s cluster.SleepSettings) time.Duration {
	return s.SleepAfter.Duration() << w.shortSleeps
}

// interval returns the time between the samples of a container.
func interval(s cluster.SleepSettings) time.Duration {
	return min(max(s.SleepAfter.Duration()/10, time.Second), 15*time.Second)
}

// scheduled reports whether now is near a multiple of every since 1970; 0: never. cron notices the time only when its
// sleep of up to a minute has ended, so the container wakes that much earlier.
func scheduled(now time.Time, every time.Duration) bool {
	if every == 0 {
		return false
	}
	past := time.Duration(now.UnixNano() % int64(every))
	return past < min(10*time.Second, every/4) || every-past <= min(65*time.Second, every/4)
}

// alarm returns why a sleeping container must wake now, or "". timer is its earliest one, or zero.
func alarm(now, timer time.Time, s cluster.SleepSettings) string {
	switch {
	case !timer.IsZero() && timer.Sub(now) <= timerLead:
		return "a timer"
	case scheduled(now, s.WakeEvery.Duration()):
		return "--wake-every"
	}
	return ""
}
