package sleep

import (
	"context"
	"errors"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/agent/peer"
	"github.com/vzcluster/vzcluster/agent/worker"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/cluster/state"
	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/sys/wait"
)

const (
	// wakeTimeout is how long a wake waits for memory or for other work. A migration may take longer.
	wakeTimeout = time.Minute
	// neighbourTimeout is how long a wake waits for its neighbours to become idle before it asks for another host.
	neighbourTimeout = 2 * time.Second
	// restTime separates a wake that has failed from the next one.
	restTime = 5 * time.Second
	// earlyIdle is how long a neighbour must have been idle to sleep early.
	earlyIdle = time.Second
)

// wakeCall is a wake in progress, for which any number of requests may wait.
type wakeCall struct {
	done chan struct{}
	err  error

	// Manager.mu guards these. They change when a client joins a planned wake.
	cause   string
	since   time.Time
	planned bool // no client waits for it
}

// Wanted implements runtime.StandInEvents.
func (k *Manager) Wanted(id int, cause string) { k.wake(id, cause, false) }

// Undelivered implements runtime.StandInEvents. It passes the frames on if the container has migrated.
func (k *Manager) Undelivered(id int, frames [][]byte) {
	k.Go(func(ctx context.Context) error {
		ctx, cancel := context.WithTimeout(ctx, wakeTimeout)
		defer cancel()
		c, err := k.Store.Read(ctx, id)
		if err == nil && c.Host != k.Host && c.Desired == cluster.WantRunning {
			request := peer.WakeRequest{Cause: "a packet that arrived during its migration", Frames: frames}
			if err := k.Peers.Call(ctx, c.Host, api.RoutePeerWake.With(id), request, nil); err != nil {
				k.Log.Warn("failed to pass on the packets for a container", "container", id, "error", err)
			}
		}
		return nil
	})
}

// wake starts to wake a container, unless that is in progress. It returns nil shortly after a wake has failed. A
// planned wake waits for its turn, and does not move the container to another host.
func (k *Manager) wake(id int, cause string, planned bool) (call *wakeCall) {
	since := time.Now()
	first := false
	k.with(id, func(e *entry) {
		if e.interrupt != nil {
			e.interrupt(runtime.ErrWanted)
		}
		first = e.mayBeginWake(since, planned)
		if first {
			e.waking = &wakeCall{done: make(chan struct{}), cause: cause, since: since, planned: planned}
		}
		call = e.waking
		if call != nil && call.planned && !planned {
			call.cause = cause
			call.since = since
			call.planned = false
		}
	})
	if !first {
		return call
	}
	k.Go(func(ctx context.Context) error {
		defer close(call.done)
		defer k.bell.Ring()
		asleep := k.Applied.Get(id).Asleep
		call.err = k.tryToWake(ctx, id, call)
		booted := k.Applied.Get(id).Woke == nil
		k.with(id, func(e *entry) {
			cause = call.cause
			e.waking = nil
			e.admitted = false
			e.wantedBy = ""
			e.rest = time.Time{}
			if call.err != nil {
				e.rest = time.Now().Add(restTime)
				e.restPlanned = call.planned
			} else if asleep != nil {
				e.woke(time.Now(), *asleep, call.planned)
				e.resumed = !booted
			}
		})

		failed := call.err != nil && !errors.Is(call.err, errGone) && ctx.Err() == nil
		if c := k.Store.State().Container(id); c != nil && failed {
			k.Log.Warn("failed to wake a container", "container", id, "error", call.err)
			k.Record(c.NewEvent(cluster.TypeWakeFailed, "could not wake for "+cause, runtime.Explain(call.err, k.Host)))
		}
		return nil
	})
	return call
}

// errGone reports that a container no longer needs a wake on this host.
var errGone = errors.New("it was migrated, stopped or destroyed")

// tryToWake wakes a container as soon as this host has the memory, and nothing else works on the container.
func (k *Manager) tryToWake(ctx context.Context, id int, call *wakeCall) error {
	defer k.turns.leave(id)
	var deadline time.Time
	for {
		s := k.Store.State()
		c := s.Container(id)
		if c == nil || c.Host != k.Host || c.Desired != cluster.WantRunning {
			return errGone
		}
		var held bool
		var w wakeCall
		k.with(id, func(e *entry) {
			w = *call
			held = time.Now().Before(e.held)
			if held {
				e.admitted = false
			}
		})
		deadline = later(deadline, w.since.Add(wakeTimeout))

		blocked := held || s.ActiveMigration(id) != nil
		hasTurn := false
		if blocked {
			k.turns.leave(id)
			deadline = time.Now().Add(wakeTimeout)
		} else {
			hasTurn = k.turns.take(id, w.planned, time.Since(w.since))
		}

		err := worker.ErrBusy
		if hasTurn {
			var final bool
			final, err = k.attemptWake(ctx, s, c, w)
			if final {
				return err
			}
		} else {
			deadline = later(deadline, time.Now().Add(time.Second)) // for at least one attempt
		}
		if errors.Is(err, errMemoryFreed) {
			continue
		}

		k.turns.pass(id)
		if time.Now().After(deadline) || wait.Sleep(ctx, retryInterval(w.planned)) != nil {
			return err
		}
	}
}

// errMemoryFreed reports that a neighbour has fallen asleep, so that the next attempt of a wake need not wait.
var errMemoryFreed = errors.New("a neighbour has freed memory")

// attemptWake wakes c if this host has the memory, and otherwise tries to free some. Unless final is true, a later
// attempt may succeed.
func (k *Manager) attemptWake(
	ctx context.Context, s *state.State, c *cluster.Container, w wakeCall,
) (final bool, err error) {
	err = k.admit(s, c)
	if err == nil {
		err = k.Steps.Wake(ctx, c.ID, w.cause, w.since)
		return !errors.Is(err, worker.ErrBusy), err
	}

	freed := k.sleepNeighbour(ctx, s, !w.planned)
	if freed {
		return false, errMemoryFreed
	}
	if !w.planned && time.Since(w.since) >= neighbourTimeout {
		k.with(c.ID, func(e *entry) { e.wantedBy = w.cause }) // the leader looks for another host
	}
	return false, err
}

// retryInterval returns the time between the attempts of a wake. Hundreds of planned ones may be waiting.
func retryInterval(planned bool) time.Duration {
	if planned {
		return 50*time.Millisecond + rand.N(200*time.Millisecond)
	}
	return 50 * time.Millisecond
}

// AdmitStart sets the host's memory aside for the start of c until done is called, which is also due after an error.
// Containers that have woken may be using what c has reserved.
func (k *Manager) AdmitStart(ctx context.Context, c *cluster.Container) (done func(), err error) {
	if !overcommits(k.Store.State().Policy()) {
		return func() {}, nil
	}
	k.with(c.ID, func(*entry) {})
	done = func() { k.with(c.ID, func(e *entry) { e.admitted = false }) }
	for {
		err = k.admit(k.Store.State(), c)
		if err == nil {
			return done, nil
		}
		freed := k.sleepNeighbour(ctx, k.Store.State(), true)
		if !freed {
			return done, err
		}
	}
}

// admit sets the host's memory aside for c, or says why it cannot.
func (k *Manager) admit(s *state.State, c *cluster.Container) error {
	available, err := k.Sleeper.FreeMemory()
	if err != nil {
		return err
	}
	k.mu.Lock()
	defer k.mu.Unlock()
	m := hostMemory{host: k.Host, policy: s.Policy(), unreserved: s.Free(k.Host).RAM, available: available}
	here := s.On(k.Host)
	m.containers = make([]localContainer, len(here))
	for i, o := range here {
		e := k.entries[o.ID]
		admitted := e != nil && e.admitted
		m.containers[i] = localContainer{Container: o, applied: k.Applied.Get(o.ID).State, admitted: admitted}
	}
	if err := m.check(c, k.Applied.Get(c.ID).State); err != nil {
		return err
	}

	if e := k.entries[c.ID]; e != nil {
		e.admitted = true
		e.wantedBy = ""
	}
	return nil
}

// sleepNeighbour puts the container to sleep that has been idle for the longest time, among those that may sleep. It
// reports whether it found one. For a client, it also takes one that waits for a timer.
func (k *Manager) sleepNeighbour(ctx context.Context, s *state.State, forClient bool) bool {
	active := map[int]time.Time{}
	awake := slices.DeleteFunc(s.On(k.Host), func(c *cluster.Container) bool {
		if decide(time.Now(), c, k.Applied.Get(c.ID).State).do != doSleepIfIdle {
			return true
		}
		k.with(c.ID, func(e *entry) { active[c.ID] = e.active })
		return false
	})
	slices.SortFunc(awake, func(a, b *cluster.Container) int { return active[a.ID].Compare(active[b.ID]) })
	for _, yielding := range slices.Compact([]bool{false, forClient}) {
		for _, c := range awake {
			if k.sleepEarly(ctx, c, yielding) {
				return true
			}
		}
	}
	return false
}

// sleepEarly puts a container to sleep if it has been idle for earlyIdle, and reports whether it has. A yielding one
// also sleeps while it waits for a timer or in a job.
func (k *Manager) sleepEarly(ctx context.Context, c *cluster.Container, yielding bool) bool {
	if k.sample(c.ID, earlyIdle, time.Second) != nil {
		return false
	}
	idle := func(e *entry) bool {
		if !yielding {
			return e.awake(time.Now(), c.SleepSettings, earlyIdle) == ""
		}
		e.yielding = e.sessions == 0 && e.busy(time.Now(), c.SleepSettings, earlyIdle) == ""
		return e.yielding
	}
	if claimed := k.claim(c.ID, idle); !claimed {
		return false
	}
	return k.sleep(ctx, c, false) == nil
}
