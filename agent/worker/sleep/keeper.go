// Package sleep decides when the containers of this host sleep and wake, finds the memory for a wake, and reports both
// to the cluster. Package reconcile performs the transitions.
//
// The one rule for callers: serve a request that needs the processes or files of a container through Manager.Waking.
package sleep

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"sync"
	"time"

	"github.com/vzcluster/vzcluster/agent/peer"
	"github.com/vzcluster/vzcluster/agent/store"
	"github.com/vzcluster/vzcluster/agent/worker"
	"github.com/vzcluster/vzcluster/agent/worker/applied"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/cluster/state"
	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/checkpoint"
	"github.com/vzcluster/vzcluster/runtime/disk/blockcopy"
	"github.com/vzcluster/vzcluster/runtime/sys/budget"
	"github.com/vzcluster/vzcluster/runtime/sys/stall"
	"github.com/vzcluster/vzcluster/runtime/sys/wait"
)

// Steps performs the transitions; see reconcile.SleepSteps.
type Steps interface {
	Sleep(ctx context.Context, id int, idle func(runtime.Activity) error) error
	Wake(ctx context.Context, id int, cause string, since time.Time) error
	Reattach(ctx context.Context, id int) error
}

// Manager puts the idle containers of this host to sleep, and wakes them. Set all exported fields, then call Open.
type Manager struct {
	Host    string
	Store   *store.Store
	Peers   *peer.Client
	Applied *applied.Records
	Sleeper worker.Sleeper
	Steps   Steps
	Spec    worker.SpecFunc
	Log     *slog.Logger
	// Blocker returns what prevents a checkpoint of a running container, or "".
	Blocker func(ctx context.Context, id int) (string, error)
	// MemoryDir is that of worker.Checkpointer.
	MemoryDir func(id int) string
	Record    func(cluster.TimelineEvent)
	// Go runs a function in a goroutine that the agent waits for when it exits.
	Go func(func(context.Context) error)

	bell        wait.Bell     // starts a pass
	checkpoints chan struct{} // a semaphore for the containers that fall asleep by themselves

	turns       turns
	slowSamples stall.Tracker

	mu      sync.Mutex
	entries map[int]*entry
}

// Open prepares the keeper, and has the stand-ins report to it.
func (k *Manager) Open() {
	k.entries = map[int]*entry{}
	k.checkpoints = make(chan struct{}, 2)
	k.bell = wait.NewBell()
	k.Sleeper.Notify(k)
}

// with calls do with the entry of a container while it holds mu.
func (k *Manager) with(id int, do func(*entry)) {
	k.mu.Lock()
	defer k.mu.Unlock()
	if k.entries[id] == nil {
		k.entries[id] = &entry{}
	}
	do(k.entries[id])
}

// Run watches the containers until ctx ends. It polls only while one of them may sleep.
func (k *Manager) Run(ctx context.Context) error {
	for id := range k.Applied.Runs() {
		if k.Applied.Get(id).Asleep != nil {
			k.Go(func(ctx context.Context) error { return k.reattach(ctx, id) })
		}
	}
	for {
		changed := k.Store.Changed()
		recorded := k.Applied.Changed()
		var tick <-chan time.Time
		if k.pass(time.Now()) {
			tick = time.After(wait.Aligned(time.Second))
		}
		select {
		case <-changed:
		case <-recorded:
		case <-tick:
			continue
		case <-k.bell:
		case <-ctx.Done():
		}
		if wait.Sleep(ctx, 20*time.Millisecond) != nil { // each pass visits every container
			return nil
		}
	}
}

// reattach waits until the stand-in that an earlier agent has left is served again, or the container no longer sleeps.
func (k *Manager) reattach(ctx context.Context, id int) error {
	for retry := (wait.Backoff{First: 100 * time.Millisecond, Max: 2 * time.Second}); k.Applied.Get(id).Asleep != nil; {
		err := k.Steps.Reattach(ctx, id)
		if err == nil || wait.Sleep(ctx, retry.Next()) != nil {
			break
		}
		k.Log.Debug("failed to stand in for a sleeping container", "container", id, "error", err)
	}
	return nil
}

// pass starts what is due, and reports whether anything can become due without a change.
func (k *Manager) pass(now time.Time) (poll bool) {
	s := k.Store.State()
	var sleepers []sleeper
	for _, c := range s.On(k.Host) {
		a := k.Applied.Get(c.ID).State
		next := decide(now, c, a)
		switch next.do {
		case doIgnore:
			continue
		case doSleepIfIdle:
			k.sleepIfIdle(now, c)
		case doWakeIfDue:
			k.with(c.ID, func(e *entry) { sleepers = append(sleepers, e.sleeper(now, c, a.Asleep)) })
		case doWake:
			k.wake(c.ID, next.cause, next.planned)
		}
		k.report(c)
		k.releaseSpace(c)
		poll = true
	}
	for _, w := range planWakes(now, sleepers) {
		k.wake(w.id, w.cause, true)
	}

	k.mu.Lock()
	defer k.mu.Unlock()
	for id, e := range k.entries {
		c := s.Container(id)
		gone := c == nil || c.Host != k.Host
		if gone && e.sessions == 0 && !e.inTransition() {
			delete(k.entries, id)
		}
	}
	return poll
}

// sample observes a running container, unless its last sample is younger than age. A sample that takes longer than
// patience continues, so that it does not delay other containers, and starts a pass at its end.
func (k *Manager) sample(id int, age, patience time.Duration) (err error) {
	var due bool
	last := runtime.NoActivity()
	k.with(id, func(e *entry) {
		due = time.Since(e.sampled) >= age && !e.inTransition() && !time.Now().Before(e.nextSample)
		if due && !e.sampled.IsZero() {
			last = new(e.last)
		}
	})
	if !due {
		return nil
	}
	_, err = stall.Run(&k.slowSamples, id, patience, func() (any, error) {
		began := time.Now()
		a, err := k.Sleeper.Activity(id, last)
		k.with(id, func(e *entry) { e.addSample(began, time.Now(), a, err) })
		if err == nil && time.Since(began) >= patience {
			k.bell.Ring()
		}
		return nil, err
	})
	return err
}

func (k *Manager) sleepIfIdle(now time.Time, c *cluster.Container) {
	const jitter = 100 * time.Millisecond
	var interval time.Duration
	k.with(c.ID, func(e *entry) { interval = e.interval(now, c.SleepSettings) })
	if k.sample(c.ID, interval-jitter, stall.Patience) != nil {
		return
	}
	idle := func(e *entry) bool { return e.awake(now, c.SleepSettings, e.idleTime(c.SleepSettings)) == "" }
	select {
	case k.checkpoints <- struct{}{}:
	default:
		return // the end of a checkpoint starts another pass
	}
	if !k.claim(c.ID, idle) {
		<-k.checkpoints
		return
	}
	k.Go(func(ctx context.Context) error {
		defer func() { <-k.checkpoints; k.bell.Ring() }()
		_ = k.sleep(ctx, c, false) // show reports the reason
		return nil
	})
}

// claim marks a container as falling asleep, if it is not in a transition and may allows it.
func (k *Manager) claim(id int, may func(*entry) bool) (ok bool) {
	k.with(id, func(e *entry) {
		ok = e.mayBeginSleep(time.Now()) && may(e)
		if ok {
			e.falling = true
		}
	})
	return ok
}

// activeError says what a container did that was about to sleep.
type activeError string

// Error implements error.
func (e activeError) Error() string { return string(e) }

// sleep puts a claimed container to sleep. A user's request, unlike idleness, also stops a container that computes.
func (k *Manager) sleep(ctx context.Context, c *cluster.Container, requested bool) error {
	// idle compares with the last sample, and so it is called twice: the freeze would disturb an active container.
	idle := func(a runtime.Activity) (err error) {
		k.with(c.ID, func(e *entry) { err = e.confirmIdle(time.Now(), a, requested) })
		return err
	}
	// A client does not wait for the trial restore.
	attempt, interrupt := context.WithCancelCause(ctx)
	defer interrupt(nil)
	k.with(c.ID, func(e *entry) { e.interrupt = interrupt })
	err := k.checkpoint(attempt, c, requested, idle)
	interrupted := errors.Is(err, context.Canceled) && ctx.Err() == nil
	if interrupted || errors.Is(err, runtime.ErrWanted) {
		err = activeError(runtime.ErrWanted.Error() + " while it was falling asleep")
	}
	k.with(c.ID, func(e *entry) {
		e.falling = false
		e.yielding = false
		switch {
		case err == nil:
			e.failed(time.Now(), "")
		case errors.As(err, new(activeError)):
			e.touch(time.Now(), "was active", briefIdle)
		case errors.Is(err, worker.ErrBusy):
			e.touch(time.Now(), "was busy with another operation", firstRetry)
		case ctx.Err() == nil:
			k.Log.Warn("failed to put a container to sleep", "container", c.ID, "error", err)
			e.failed(time.Now(), cannotCheckpoint+runtime.Explain(err, k.Host))
		}
	})
	return err
}

func (k *Manager) checkpoint(
	ctx context.Context, c *cluster.Container, requested bool, idle func(runtime.Activity) error,
) error {
	id := c.ID
	if why, err := k.Blocker(ctx, id); err != nil {
		return fmt.Errorf("%w: %w", worker.ErrBusy, err) // it may have stopped
	} else if why != "" {
		return runtime.UnsupportedError(why)
	}
	a, err := k.Sleeper.Activity(id, nil)
	if errors.Is(err, budget.ErrExceeded) {
		return err
	}
	if err != nil {
		return errors.Join(worker.ErrBusy, err)
	}
	if requested { // what it did before the request does not matter
		k.with(id, func(e *entry) { e.observe(time.Now(), a) })
	}
	if err := idle(a); err != nil {
		return err
	}
	if err := reserveSpace(ctx, k.Store, c); err != nil {
		return err
	}
	return k.Steps.Sleep(ctx, id, idle)
}

// report commits whether a container sleeps, if the replica differs. It does not wait, because there may be no leader.
func (k *Manager) report(c *cluster.Container) {
	a := k.Applied.Get(c.ID).State
	var r state.ReportSleep
	var due bool
	k.with(c.ID, func(e *entry) {
		migrating := k.Store.State().ActiveMigration(c.ID) != nil
		r, due = decideReport(c, a, e, migrating)
		e.reporting = e.reporting || due
	})
	if !due {
		return
	}
	k.Go(func(ctx context.Context) error {
		ctx, cancel := context.WithTimeout(ctx, store.ReadTimeout)
		defer cancel()
		class, _ := checkpoint.CPUClass.Read(k.MemoryDir(c.ID)) // the scheduler can do without it
		r.CPUClass = class.Name()
		if r.Woke == nil && k.Store.State().Level() >= (state.ReserveSleep{}).Since() {
			r.Bytes, _ = blockcopy.OccupiedAtRest(k.MemoryDir(c.ID)) // without it, the reservation counts
		}
		if _, err := k.Store.Commit(ctx, r); err != nil {
			k.Log.Debug("failed to report the sleep of a container", "container", c.ID, "error", err)
		}
		_ = k.Store.WaitFor(ctx, func(s *state.State) bool { return s.Container(c.ID) != c }) // or it is reported twice
		k.with(c.ID, func(e *entry) { e.reporting = false })
		k.bell.Ring()
		return nil
	})
}
