package sleep

import (
	"fmt"
	"math"
	"net/netip"
	"slices"
	"time"

	"github.com/vzcluster/vzcluster/agent/worker/applied"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/runtime"
)

const (
	// A container does not fall asleep within timerMargin of its timer.
	timerMargin = 10 * time.Second
	// shortSleep is too short to be worth its checkpoint. Each one in a row doubles an idle time that is shorter still,
	// up to maxDoublings.
	shortSleep, maxDoublings = time.Minute, 3
	// The delay after a failed checkpoint doubles from firstRetry to lastRetry.
	firstRetry, lastRetry = 10 * time.Second, time.Hour
	// briefIdle is how long a container stays awake after a probe or a short job.
	briefIdle = 3 * time.Second
	// answerTime is how long a client that has closed only its own side of a connection may wait for an answer.
	answerTime = 30 * time.Second
)

// mark is an activity, after which a container stays awake for some time.
type mark struct {
	at   time.Time
	what string // such as "used the network"
	stay time.Duration
}

// left returns the rest of that time, which is at most idle.
func (m mark) left(now time.Time, idle time.Duration) time.Duration {
	if m.at.IsZero() {
		return 0
	}
	return min(m.stay, idle) - now.Sub(m.at)
}

// watch follows the activity of one container. Its zero value has seen nothing.
type watch struct {
	last    runtime.Activity
	sampled time.Time // of last; zero: there is no sample of the current run
	resumed bool      // the current run began with a wake
	active  time.Time // when it was last seen active
	what    string    // that activity

	// Real use keeps it awake for the whole idle time, and any other activity briefly.
	used, disturbed mark
	visit           visit
	work            work
	jobs            jobs
	debt            debt
	timer           time.Time // for which it was woken

	unreadable  string        // why the latest sample has failed
	shortSleeps int           // in a row
	failure     string        // of the last checkpoint
	delay       time.Duration // after that failure
	retry       time.Time
}

// wholeTime is the stay after real use.
const wholeTime = time.Duration(math.MaxInt64)

// touch records an activity, after which the container stays awake for a time.
func (w *watch) touch(now time.Time, what string, stay time.Duration) {
	w.active = now
	w.what = what
	if stay == wholeTime {
		w.used = mark{now, what, stay}
	} else if stay >= w.disturbed.left(now, wholeTime) {
		w.disturbed = mark{now, what, stay}
	}
}

// observe adds a sample.
func (w *watch) observe(now time.Time, a runtime.Activity) {
	first := w.sampled.IsZero()
	switch {
	case first && w.resumed:
		// The counters of the network have begun at 0 with the wake, and the others include the restore.
		w.touch(now, "woke", briefIdle)
		w.compare(now, runtime.Activity{CPU: a.CPU, Disk: a.Disk, HalfClosed: w.last.HalfClosed}, a, time.Second)
	case first || a.CPU < w.last.CPU:
		w.touch(now, "began to run", wholeTime)
		w.jobs = jobs{}
	default:
		w.compare(now, w.last, a, now.Sub(w.sampled))
		w.debt.awake(now.Sub(w.sampled))
	}

	if timer := w.last.Timer; !first && !timer.IsZero() && !timer.After(now) {
		w.timer = now
	}
	w.jobs.observe(now, a.Tasks, w.timer)
	w.last = a
	w.sampled = now
	w.unreadable = ""
}

// compare records the activity between two samples.
func (w *watch) compare(now time.Time, was, a runtime.Activity, elapsed time.Duration) {
	if what, stay := w.work.observe(now, was, a, elapsed); what != "" {
		w.touch(now, what, stay)
	}
	if what, stay := w.visit.observe(now, was, a, elapsed); what != "" {
		w.touch(now, what, stay)
	}
	for _, peer := range a.HalfClosed {
		if _, known := slices.BinarySearchFunc(was.HalfClosed, peer, netip.AddrPort.Compare); !known {
			w.touch(now, "had a connection that only its peer has closed", answerTime)
			break
		}
	}
}

// woke records the end of a sleep. Planned wakes do not lengthen the idle time.
func (w *watch) woke(now time.Time, asleep applied.Asleep, planned bool) {
	slept := max(now.Sub(asleep.Since), 0) // the clock may have been set back
	w.sampled = time.Time{}
	w.resumed = true
	w.used = mark{}
	w.work.rest()
	w.debt.asleep(slept)
	timerIsDue := !asleep.Timer.After(now) || (planned && asleep.Timer.Sub(now) <= maxLead)
	if timerIsDue && !asleep.Timer.IsZero() {
		w.timer = later(asleep.Timer, now)
	}

	if slept >= shortSleep {
		w.shortSleeps = 0
	} else if !planned {
		w.shortSleeps = min(w.shortSleeps+1, maxDoublings)
	}
}

func later(a, b time.Time) time.Time {
	if a.After(b) {
		return a
	}
	return b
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

// awake returns why a container must not sleep yet, or "". After real use, it must have been idle for the given time.
func (w *watch) awake(now time.Time, s cluster.SleepSettings, idle time.Duration) string {
	if why := w.busy(now, s, idle); why != "" {
		return why
	}
	if why := w.waitsForTimer(now); why != "" {
		return why
	}
	if job, running := w.jobs.running(now); running {
		return "a timer or cron has started " + describe(job)
	}
	if scheduled(now, s.WakeEvery.Duration()) {
		return "--wake-every keeps it awake now"
	}
	if hurried := idle < s.SleepAfter.Duration(); w.debt.paying && !hurried {
		return fmt.Sprintf("its relative timers get another %s to run", round(w.debt.owed))
	}
	return ""
}

// busy is awake without the reasons that give way to the client of another container.
func (w *watch) busy(now time.Time, s cluster.SleepSettings, idle time.Duration) string {
	switch {
	case w.unreadable != "":
		return w.unreadable
	case w.sampled.IsZero():
		return "it has just begun to run"
	case w.last.Peer.IsValid():
		return openConnection(w.last)
	case w.last.KeptAwakeBy.PID != 0:
		return keptAwake(w.last)
	case now.Before(w.retry):
		return fmt.Sprintf("%s; the next attempt is in %s", w.failure, round(w.retry.Sub(now)))
	}

	m := w.used
	if w.disturbed.left(now, idle) > m.left(now, idle) {
		m = w.disturbed
	}
	left := m.left(now, idle)
	if left <= 0 {
		return ""
	}
	why := fmt.Sprintf("it %s %s ago, and sleeps in %s", m.what, now.Sub(m.at).Round(time.Second), round(left))
	if min(m.stay, idle) > s.SleepAfter.Duration() {
		why += " because it was woken again and again"
	}
	return why
}

// waitsForTimer returns which timer is too near for a sleep, or "".
func (w *watch) waitsForTimer(now time.Time) string {
	cron := w.last.Cron
	due := cron.From.Sub(now) < timerMargin && now.Before(cron.Until)
	unnoticed := cron.Lag > 0 && now.Before(w.timer.Add(cron.Lag))
	if due || unnoticed {
		return "a job of cron is about to begin"
	}
	near := !w.last.Timer.IsZero() && w.last.Timer.Sub(now) < timerMargin
	if near || now.Before(w.timer) {
		return "one of its timers is about to expire"
	}
	return ""
}

func round(d time.Duration) time.Duration { return max(d, time.Second).Round(time.Second) }

func describe(p runtime.GuestProcess) string { return fmt.Sprintf("process %d (%q)", p.PID, p.Name) }

func openConnection(a runtime.Activity) string {
	return "it has an open connection to " + a.Peer.String()
}

func keptAwake(a runtime.Activity) string {
	return describe(a.KeptAwakeBy) + " has the file " + runtime.KeepAwakeFile + " open"
}

// idleTime returns how long the container must be idle after real use before it sleeps.
func (w *watch) idleTime(s cluster.SleepSettings) time.Duration {
	idle := s.SleepAfter.Duration()
	return max(idle, min(idle<<w.shortSleeps, shortSleep))
}

// interval returns the time between the samples of a container. It is short while a sleep may be near.
func (w *watch) interval(now time.Time, s cluster.SleepSettings) time.Duration {
	inUse := w.used.left(now, w.idleTime(s)) > 0
	if inUse || w.last.KeptAwakeBy.PID != 0 || now.Before(w.retry) {
		return min(max(s.SleepAfter.Duration()/10, time.Second), 15*time.Second)
	}
	return time.Second
}
