// Package rescue moves highly available containers away from a host whose network has a lasting fault. It begins
// ordinary migrations and forced failovers, which the hosts finish also if the leader changes.
//
// The one rule for callers: use a new Duty for each term.
package rescue

import (
	"context"
	"maps"
	"sync"
	"time"

	"github.com/vzcluster/vzcluster/agent/config"
	"github.com/vzcluster/vzcluster/agent/leader/migrations"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/runtime/sys/wait"
)

// maxParallel limits the containers that move at once.
const maxParallel = 4

// Duty moves the stranded containers. All exported fields must be set.
type Duty struct {
	*migrations.Controller
	Timing config.Timing
	Record func(cluster.TimelineEvent)

	mu       sync.Mutex
	attempts map[int]*attempts // by CTID, while the container is stranded
	active   int
	running  sync.WaitGroup
}

// attempts describes the attempts to move one container.
type attempts struct {
	active bool
	next   time.Time
	delay  wait.Backoff // after a migration or a failover has failed
	why    string       // it stays, as last recorded
}

// Wait blocks until the goroutines that Tick started have returned.
func (d *Duty) Wait() { d.running.Wait() }

// Tick starts the moves that are due.
func (d *Duty) Tick(ctx context.Context, now time.Time) error {
	d.mu.Lock()
	defer d.mu.Unlock()
	s := d.Store.State()
	found := map[int]bool{}
	for _, h := range s.Hosts() {
		for _, id := range h.NetworkFault.Overdue {
			c := s.Container(id)
			if !stranded(c, h) {
				continue
			}
			found[id] = true
			if !busy(c, h) && d.Peers.Follows(h.Name) {
				d.start(ctx, c, now)
			}
		}
	}
	maps.DeleteFunc(d.attempts, func(id int, a *attempts) bool { return !found[id] && !a.active })
	return nil
}

// start starts an attempt, if one is due. It needs mu.
func (d *Duty) start(ctx context.Context, c *cluster.Container, now time.Time) {
	if d.attempts == nil {
		d.attempts = map[int]*attempts{}
	}
	if d.attempts[c.ID] == nil {
		d.attempts[c.ID] = &attempts{delay: wait.Backoff{First: d.Timing.Fault, Max: 20 * d.Timing.Fault}}
	}
	a := d.attempts[c.ID]
	if a.active || now.Before(a.next) {
		return
	}

	// A container that cannot move must not take the turn of one that can.
	m := &move{Controller: d.Controller, lease: d.Timing.Lease, container: c}
	if next := decide(m.observe()); len(next.methods) == 0 {
		d.finish(a, m, next.why)
		return
	}
	if d.active >= maxParallel {
		return
	}

	a.active = true
	d.active++
	d.running.Go(func() {
		why := m.run(ctx)
		d.mu.Lock()
		defer d.mu.Unlock()
		a.active = false
		d.active--
		if ctx.Err() == nil {
			d.finish(a, m, why)
		}
	})
}

// finish schedules the next attempt, and records a new reason for which the container stays. It needs mu.
func (d *Duty) finish(a *attempts, m *move, why string) {
	pause := d.Timing.Fault / 6
	if m.tried {
		pause = a.delay.Next()
	}
	a.next = time.Now().Add(pause)

	if why != "" && why != a.why {
		a.why = why
		d.Record(m.container.NewEvent(cluster.TypeFailoverBlocked, "stays on a host that has a network fault", why))
	}
}
