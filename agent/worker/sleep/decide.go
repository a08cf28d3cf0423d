package sleep

import (
	"time"

	"github.com/vzcluster/vzcluster/agent/worker/applied"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/cluster/state"
)

// verb names what a pass does with a container.
type verb string

const (
	doIgnore      verb = "ignore" // nothing becomes due until its record or its applied state changes
	doWatch       verb = "watch"  // only report its state, and decide again later
	doSleepIfIdle verb = "sleep-if-idle"
	doWakeIfDue   verb = "wake-if-due"
	doWake        verb = "wake"
)

// action is a verb with the details of a wake.
type action struct {
	do      verb
	cause   string
	planned bool // no client waits for it
}

// decide returns what is due for a container of this host. The wakes for timers are left to planWakes.
func decide(now time.Time, c *cluster.Container, a applied.State) action {
	if c.Desired != cluster.WantRunning || !a.Current(c) {
		return action{do: doIgnore}
	}

	if a.Asleep != nil {
		if c.Sleep.WantedBy != "" { // it may have been moved here for that
			return action{do: doWake, cause: c.Sleep.WantedBy}
		}
		if scheduled(now, c.WakeEvery.Duration()) {
			return action{do: doWake, cause: "--wake-every", planned: true}
		}
		return action{do: doWakeIfDue}
	}

	sleepsByItself := c.SleepAfter != 0
	if sleepsByItself && c.Operation == "" {
		return action{do: doSleepIfIdle}
	}
	wakeUnreported := c.State == cluster.Sleeping
	reservesSpace := c.Sleep.Bytes > 0
	if sleepsByItself || wakeUnreported || reservesSpace {
		return action{do: doWatch}
	}
	return action{do: doIgnore}
}

// decideReport returns the report about a container of this host, and whether it must be committed.
func decideReport(c *cluster.Container, a applied.State, e *entry, migrating bool) (r state.ReportSleep, due bool) {
	if e.reporting || migrating || c.DiskFailed() {
		return r, false
	}

	r = state.ReportSleep{ID: c.ID, Host: c.Host, Generation: c.Generation, Epoch: c.Epoch}
	reportedAsleep := c.State == cluster.Sleeping
	if a.Asleep == nil {
		r.Woke = a.Woke
		return r, reportedAsleep && a.Woke != nil
	}

	r.Since = a.Asleep.Since
	r.WantedBy = e.wantedBy
	if !reportedAsleep {
		return r, true
	}
	if e.wantedBy == "" && e.waking != nil {
		return r, false // WantedBy keeps the full reservation until the wake has ended
	}
	return r, c.Sleep.WantedBy != e.wantedBy
}
