// Package leader runs the duties of the raft leader in one loop, and implements two of them: choosing the voters and
// emptying the trash. The packages below it make the leader's other decisions. They reach the workers only through
// the store and the peer client.
//
// The one rule for callers: a duty must not block, and must expect a new leader to take over at any point.
package leader

import (
	"context"
	"log/slog"
	"sync"
	"time"

	"github.com/vzcluster/vzcluster/agent/config"
	"github.com/vzcluster/vzcluster/agent/peer"
	"github.com/vzcluster/vzcluster/agent/store"
	"github.com/vzcluster/vzcluster/cluster/state"
	"github.com/vzcluster/vzcluster/runtime/sys/wait"
)

// tickInterval is the longest time between two rounds of the duties. Some of them depend on time alone.
const tickInterval = time.Second

// Duty is one job of the leader.
type Duty struct {
	Name string
	// Tick is called after each change of the state or of gossip, and at least once per second. Its context is canceled
	// when the term ends. An error is logged.
	Tick func(ctx context.Context, now time.Time) error
	// Wait, if set, blocks until the goroutines that Tick started have returned.
	Wait func()
	// Date says how the duty depends on the date, and so what a wrong clock means for it.
	Date DateUse
}

// DateUse is a value of Duty.Date.
type DateUse int

// The uses of the date.
const (
	NoDate      DateUse = iota // Tick gets the wall clock with its monotonic reading
	BestDate                   // Tick gets clock.Reading.Now
	TrustedDate                // Tick is called only while the wall clock is trusted
)

// tick runs one duty.
func (l *Loop) tick(ctx context.Context, d Duty) error {
	if d.Date == NoDate {
		return d.Tick(ctx, time.Now())
	}
	date := l.Store.Clock.Read()
	if d.Date == TrustedDate && !date.Trusted {
		return nil
	}
	return d.Tick(ctx, date.Now)
}

// RewindSchedules returns the Tick of the duty that corrects the schedules after a clock was ahead.
func RewindSchedules(st *store.Store) func(context.Context, time.Time) error {
	return func(ctx context.Context, now time.Time) error {
		s := st.State()
		rewind := state.RewindSchedules{At: now.UTC()}
		if next, _, err := s.Apply(rewind); next == s || !s.MayUse(state.RewindLevel) {
			return err
		}
		_, err := st.Commit(ctx, rewind)
		return err
	}
}

// Loop runs the duties while this host is the leader.
type Loop struct {
	Store  *store.Store
	Peers  *peer.Client
	Timing config.Timing
	Log    *slog.Logger
	// Duties returns the duties for a new term, in the order in which they run.
	Duties func() []Duty
}

// Run starts and stops the duties as this host gains and loses leadership, until ctx is done.
func (l *Loop) Run(ctx context.Context) error {
	stop := func() {}
	defer func() { stop() }()
	for {
		select {
		case <-ctx.Done():
			return nil
		case leads, ok := <-l.Store.Raft.LeaderCh():
			stop()
			stop = func() {}
			if !ok {
				return nil // the store has stopped and reports why
			}
			if leads {
				stop = l.startTerm(ctx)
			}
		}
	}
}

func (l *Loop) startTerm(ctx context.Context) (stop func()) {
	ctx, cancel := context.WithCancel(ctx)
	var term sync.WaitGroup
	term.Go(func() { l.lead(ctx) })
	return func() {
		l.Store.SetLeading(false)
		cancel()
		term.Wait()
	}
}

func (l *Loop) lead(ctx context.Context) {
	// The replica may lack committed entries until the first barrier.
	for l.Store.Raft.Barrier(ctx) != nil {
		if wait.Sleep(ctx, l.Timing.Retry) != nil {
			return
		}
	}
	if ctx.Err() != nil {
		return
	}
	l.Store.SetLeading(true)
	l.Log.Info("this host is now the leader")
	duties := l.Duties()
	for _, d := range duties {
		if d.Wait != nil {
			defer d.Wait()
		}
	}
	for {
		changed := l.Store.Changed()
		gossiped := l.Peers.Gossip.Changed()
		for _, d := range duties {
			if err := l.tick(ctx, d); err != nil && ctx.Err() == nil {
				l.Log.Warn("failed to run a leader duty", "duty", d.Name, "error", err)
			}
		}
		select {
		case <-ctx.Done():
			return
		case <-changed:
		case <-gossiped:
		case <-time.After(wait.Aligned(tickInterval)):
		}
	}
}
