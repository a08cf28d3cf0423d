package overcommit

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/vzcluster/vzcluster/agent/leader/migrations"
	"github.com/vzcluster/vzcluster/agent/leader/placement"
	"github.com/vzcluster/vzcluster/agent/leader/power"
	"github.com/vzcluster/vzcluster/agent/store"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/cluster/state"
	"github.com/vzcluster/vzcluster/scheduler"
)

const (
	// Relief measures a host and its links again after measureInterval, and waits for that at most measurePatience.
	measureInterval, measurePatience = time.Minute, 700 * time.Millisecond
	// roundInterval is the shortest time between two rounds, each of which visits every container.
	roundInterval = 500 * time.Millisecond
	// After a failed migration, relief prefers other containers for avoidFor. If none can leave, it tries the same one
	// again after retryAfter.
	avoidFor, retryAfter = 2 * time.Minute, 5 * time.Second
	// An event about a host that cannot be relieved is repeated after eventInterval, or after changeInterval if its
	// reasons have changed.
	eventInterval, changeInterval = 10 * time.Minute, 30 * time.Second
)

// Relief is the duty that migrates containers away from hosts that run short, and wakes parked hosts for them. It
// begins ordinary migrations, so it need not wait for a plan, and a new leader has nothing to resume.
type Relief struct {
	*migrations.Controller
	Power  *power.Controller
	Record func(cluster.TimelineEvent)

	watch   scheduler.ShortageWatch
	next    time.Time
	active  atomic.Bool
	running sync.WaitGroup

	reported map[string]report // by host; only the round uses it
}

// report is the last event about a host.
type report struct {
	why string
	at  time.Time
}

// Wait blocks until the round that Tick started has returned.
func (r *Relief) Wait() { r.running.Wait() }

// Tick starts a round if a host is short.
func (r *Relief) Tick(ctx context.Context, now time.Time) error {
	s := r.Store.State()
	if !s.Automation().Relieves(s.Policy()) {
		r.watch = scheduler.ShortageWatch{}
		return nil
	}
	if now.Before(r.next) || r.active.Load() {
		return nil
	}
	r.next = now.Add(roundInterval)
	found := r.watch.Find(r.Placement.Hosts(), now)
	if len(found) == 0 {
		return nil
	}

	r.active.Store(true)
	r.running.Go(func() {
		defer r.active.Store(false)
		for _, short := range found {
			if err := r.relieve(ctx, short); err != nil && ctx.Err() == nil {
				r.Placement.Log.Warn("failed to relieve a host", "host", short.Host, "error", err)
			}
		}
	})
	return nil
}

// relieve begins the next migrations for one host.
func (r *Relief) relieve(ctx context.Context, short scheduler.Shortage) (err error) {
	s := r.Store.State()
	now := time.Now()
	var relief scheduler.Relief
	leaving, avoided := migrationsFrom(s, short.Host, now, avoidFor)
	fresh := placement.Freshness{MaxAge: measureInterval, Patience: measurePatience}
	r.Placement.Measured(fresh, []string{short.Host}, func(snap scheduler.Snapshot) []cluster.Move {
		snap.Cooldown = time.Duration(s.Automation().WithDefaults().RestMS) * time.Millisecond
		snap.Failed = avoided
		relief = scheduler.Relieve(snap, short, leaving)
		if len(relief.Moves) == 0 && len(avoided) > 0 {
			_, snap.Failed = migrationsFrom(s, short.Host, now, retryAfter)
			relief = scheduler.Relieve(snap, short, leaving)
		}
		return relief.Startable(s.Policy())
	})
	for _, move := range relief.Startable(s.Policy()) {
		err = errors.Join(err, r.begin(ctx, move))
	}
	if h := s.Host(relief.Wake); h != nil && h.State == cluster.HostParked {
		why := fmt.Sprintf("%s is short of %s", short.Host, short.Resource())
		err = errors.Join(err, r.Power.SetHostState(ctx, h.Name, cluster.HostWaking, why))
	}
	if relief.Stuck != "" && len(relief.Moves)+len(leaving) == 0 {
		r.report(short, relief.Stuck, now)
	}
	return err
}

// migrationsFrom returns the containers that are leaving a host, and those that have failed to within a time, with the
// reasons.
func migrationsFrom(
	s *state.State, host string, now time.Time, within time.Duration,
) (leaving []scheduler.Departure, failed map[int]string) {
	failed = map[int]string{}
	unsuccessful := []cluster.OperationStatus{cluster.OpAborted, cluster.OpFailed}
	for _, op := range s.Operations() {
		if op.Kind != cluster.OpMigrate || op.From != host {
			continue
		}
		if op.Status == cluster.OpRunning {
			leaving = append(leaving, scheduler.Departure{Container: op.Container, To: op.To, Began: op.Started})
		}
		if slices.Contains(unsuccessful, op.Status) && cluster.Age(op.Ended, now) < within {
			failed[op.Container] = op.Error
		}
	}
	return leaving, failed
}

func (r *Relief) begin(ctx context.Context, move cluster.Move) error {
	s := r.Store.State()
	c := s.Container(move.Container)
	if c == nil || c.Host != move.From {
		return nil
	}
	if c = r.HoldSleep(ctx, c); c.State != cluster.Running {
		return nil // its memory is free already
	}
	op := cluster.Operation{ID: store.NewID(), Why: move.Why}
	op.To = move.To
	op.Mode = cluster.ModeLive
	op.MaxDowntimeMS = int64(c.Rules.MaxDowntimeMS)
	op.Relief = true
	_, err := r.Begin(ctx, c, op)
	return err
}

// report records why a host stays short.
func (r *Relief) report(short scheduler.Shortage, why string, now time.Time) {
	last := r.reported[short.Host]
	interval := eventInterval
	if why != last.why {
		interval = changeInterval
	}
	if now.Sub(last.at) < interval {
		return
	}
	if r.reported == nil {
		r.reported = map[string]report{}
	}
	r.reported[short.Host] = report{why: why, at: now}
	r.Record(cluster.TimelineEvent{
		Type:    cluster.TypeHostShort,
		Message: fmt.Sprintf("%s is short of %s, and no container can leave it", short.Host, short.Resource()),
		Detail:  why,
	})
}
