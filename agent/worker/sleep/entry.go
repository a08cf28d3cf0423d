package sleep

import (
	"context"
	"errors"
	"time"

	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/sys/budget"
	"github.com/vzcluster/vzcluster/runtime/sys/stall"
)

// entry is what the keeper knows of one container. Manager.mu guards it.
type entry struct {
	watch
	sessions    int
	falling     bool                    // it is falling asleep
	interrupt   context.CancelCauseFunc // ends its latest attempt to fall asleep; may be nil
	waking      *wakeCall
	admitted    bool      // the host's memory is set aside for its wake or start
	yielding    bool      // it falls asleep for the client of another container, and its timers must wait
	wantedBy    string    // as in cluster.SleepStatus
	rest        time.Time // until which no wake is tried, because one has failed
	restPlanned bool      // that wake was planned, so it delays no client
	held        time.Time // until which no transition begins, because a migration is about to
	reporting   bool
	releasing   bool      // the end of its reservation of disk quota is being committed
	nextSample  time.Time // before which no sample is taken, because the last one was slow or too large
}

// Reasons for which a container is awake.
const openSession, cannotCheckpoint = "a session or a copy of files is open", "it cannot be checkpointed: "

// awake returns why a container must stay awake, or "". It needs mu.
func (e *entry) awake(now time.Time, s cluster.SleepSettings, idle time.Duration) string {
	if e.sessions > 0 {
		return openSession
	}
	return e.watch.awake(now, s, idle)
}

// addSample takes the result of a periodic sample. A container that is too large for one stays awake.
func (e *entry) addSample(began, now time.Time, a runtime.Activity, err error) {
	e.nextSample = now.Add(stall.Pause(now.Sub(began)))
	switch {
	case errors.Is(err, budget.ErrExceeded):
		e.unreadable = "its activity cannot be checked: " + err.Error()
		e.nextSample = later(e.nextSample, now.Add(firstRetry))
	case err == nil && !e.inTransition(): // a transition takes its own samples
		e.observe(now, a)
	}
}

// inTransition reports whether the container is falling asleep or waking.
func (e *entry) inTransition() bool { return e.falling || e.waking != nil }

// mayBeginSleep reports whether neither a transition nor a migration comes before a sleep.
func (e *entry) mayBeginSleep(now time.Time) bool {
	return !e.inTransition() && !e.releasing && now.After(e.held)
}

// mayBeginWake reports whether no wake is in progress, and none has failed just now.
func (e *entry) mayBeginWake(now time.Time, planned bool) bool {
	resting := now.Before(e.rest) && (planned || !e.restPlanned)
	return e.waking == nil && !resting
}

// confirmIdle adds a sample of a container that is falling asleep, and returns an activeError if it must stay awake.
// If a user has requested the sleep, timers and the use of the CPU and the disk do not count.
func (e *entry) confirmIdle(now time.Time, a runtime.Activity, requested bool) error {
	before := e.watch
	e.observe(now, a)

	if a.Peer.IsValid() {
		return activeError(openConnection(a))
	}
	if a.KeptAwakeBy.PID != 0 {
		return activeError(keptAwake(a))
	}
	if e.sessions > 0 || e.waking != nil {
		return activeError("a session or a packet arrived for it")
	}

	active := !e.active.Equal(before.active)
	if requested {
		active = usedNetwork(before.last, a)
	}
	if active {
		return activeError("it " + e.what + " while it was falling asleep")
	}
	if why := e.waitsForTimer(now); why != "" && !requested && !e.yielding {
		return activeError(why)
	}
	return nil
}
