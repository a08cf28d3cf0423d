// Package relief is what a host with overcommitted memory does when it runs short: it drops caches, puts idle
// containers to sleep, and slows the growing ones down until the leader has migrated containers away. It also keeps the
// containers from taking the memory of the agent, and chooses the process that is killed if nothing helps.
//
// The one rule for callers: run the guard also while relief is off, because it undoes what an earlier agent or another
// host has set.
package relief

import (
	"context"
	"fmt"
	"log/slog"
	"maps"
	"sync"
	"time"

	"github.com/vzcluster/vzcluster/agent/worker"
	"github.com/vzcluster/vzcluster/agent/worker/usage/monitor"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/cluster/state"
	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/sys/wait"
)

const (
	reclaimInterval = time.Minute      // the least time between two reclaims of a container
	eventInterval   = 10 * time.Minute // the least time between two events about the throttle of a container
)

// Reliever acts on each reading of the host's memory. Set all exported fields.
type Reliever struct {
	Host    string
	State   func() *state.State
	Reading func() monitor.Reading
	// Measured rings after each reading.
	Measured wait.Bell
	Kernel   worker.Pressure
	Killer   *Killer
	// SleepEarly puts one idle container to sleep, and reports whether it found one.
	SleepEarly func(context.Context) bool
	// NoteThrottle is that of monitor.LimitWatcher.
	NoteThrottle func(id int)
	Record       func(cluster.TimelineEvent)
	Log          *slog.Logger

	limit     int64 // what Confine has set last
	confined  bool  // the kernel is known to have that limit
	failing   bool  // the last call of Confine has failed
	sampled   time.Time
	thrashing thrashing
	runs      map[int]run
	brakes    map[int]brake
	announced map[int]time.Time
}

// run is one run of a container.
type run struct {
	generation, epoch uint64
	throttle          runtime.Throttle // what the kernel has accepted
	known             bool             // otherwise it may have the throttle of an earlier agent
}

// Run guards the host until ctx is done, and then ends all throttles.
func (g *Reliever) Run(ctx context.Context) error {
	var freeing sync.WaitGroup
	defer freeing.Wait()
	short := wait.NewBell()
	freeing.Go(func() { g.free(ctx, short) })
	defer g.applyBrakes(nil)
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-g.Measured:
		}
		if g.step(time.Now()) {
			short.Ring()
		}
	}
}

// observe returns a host as of a reading.
func observe(s *state.State, name string, r monitor.Reading) (h host) {
	h.fill = r.Fill
	h.fill.Used = r.Held()
	h.machineIsFull = r.OnMachine == r.Available && r.OnMachine < thrashBytes
	for _, c := range s.On(name) {
		if memory, runs := r.Containers[c.ID]; runs {
			migration := s.ActiveMigration(c.ID) // one to another storage pool may stay on the host
			h.containers = append(h.containers, container{
				ContainerMemory: memory, id: c.ID, priority: c.Rules.Priority, guarantee: c.Rules.Guarantee,
				leaving: migration != nil && migration.To != name,
			})
		}
	}
	return h
}

// step acts on the latest reading, and reports whether memory must be freed.
func (g *Reliever) step(now time.Time) (short bool) {
	s := g.State()
	r := g.Reading()
	g.confine(s, r)
	if r.Sampled.Equal(g.sampled) {
		return false
	}
	g.sampled = r.Sampled

	h := observe(s, g.Host, r)
	g.followRuns(s, h)
	if !s.Automation().Relieves(s.Policy()) {
		g.applyBrakes(nil)
		return false
	}
	if g.thrashing.lasts(r, h.reliefComes(), now) && g.Killer.kill(true) {
		g.thrashing.killed(time.Now())
	}
	brakes := nextBrakes(h, g.brakes, now)
	g.announce(s, h, brakes, now)
	g.applyBrakes(brakes)
	return h.fill.Soon().Short() || r.Fill.Short()
}

// confine limits the containers together. The rest of the machine's memory then stays with the agent and its
// migrations. After a failure, the next reading tries again.
func (g *Reliever) confine(s *state.State, r monitor.Reading) {
	var limit int64
	if h := s.Host(g.Host); h != nil && s.Automation().Relieves(s.Policy()) {
		limit = commonLimit(r, h.Capacity.RAM-h.Reserve.RAM, g.limit)
	}
	if g.confined && g.limit == limit {
		return
	}
	err := g.Kernel.Confine(limit)
	if err != nil && !g.failing {
		g.Log.Warn("failed to set the memory limit of all containers", "error", err)
	}
	g.failing = err != nil
	g.confined = err == nil
	if err == nil {
		g.limit = limit
	}
}

// followRuns forgets the throttles and brakes of the runs that have ended.
func (g *Reliever) followRuns(s *state.State, h host) {
	runs := map[int]run{}
	for _, running := range h.containers {
		c := s.Container(running.id)
		r, seen := g.runs[c.ID]
		if !seen || r.generation != c.Generation || r.epoch != c.Epoch {
			r = run{generation: c.Generation, epoch: c.Epoch}
			delete(g.brakes, c.ID)
		}
		runs[c.ID] = r
	}
	g.runs = runs
}

// applyBrakes sets the throttles that differ from what the kernel has. After a failure, the next call tries again.
func (g *Reliever) applyBrakes(brakes map[int]brake) {
	g.brakes = brakes
	for id, r := range g.runs {
		want := brakes[id].Throttle
		if want != (runtime.Throttle{}) || r.throttle != (runtime.Throttle{}) {
			g.NoteThrottle(id)
			g.Killer.suspect(id)
		}
		if r.known && r.throttle == want {
			continue
		}
		err := g.Kernel.Throttle(id, want)
		r.known = err == nil
		if err == nil {
			r.throttle = want
		} else {
			g.Log.Warn("failed to change the throttle of a container", "container", id, "error", err)
		}
		g.runs[id] = r
	}
}

// announce records an event for each container that is throttled for the first time in a while.
func (g *Reliever) announce(s *state.State, h host, brakes map[int]brake, now time.Time) {
	if g.announced == nil {
		g.announced = map[int]time.Time{}
	}
	maps.DeleteFunc(g.announced, func(_ int, at time.Time) bool { return now.Sub(at) >= eventInterval })
	for _, c := range h.containers {
		_, braked := brakes[c.id]
		if _, told := g.announced[c.id]; told || !braked {
			continue
		}
		g.announced[c.id] = now
		message := fmt.Sprintf("it was slowed down because it grew by %s per second while its host was short of memory",
			cluster.Bytes(c.Rate))
		e := s.Container(c.id).NewEvent(cluster.TypeLimitHit, message, fmt.Sprintf("%s used %s", g.Host, h.fill))
		e.Resource = "hostmemory"
		e.Count = 1
		g.Record(e)
	}
}

// free drops caches and puts containers to sleep whenever short rings. Both may wait for the disk.
func (g *Reliever) free(ctx context.Context, short wait.Bell) {
	reclaimed := map[int]time.Time{}
	for {
		select {
		case <-ctx.Done():
			return
		case <-short:
		}
		now := time.Now()
		maps.DeleteFunc(reclaimed, func(_ int, at time.Time) bool { return now.Sub(at) >= reclaimInterval })
		r := g.Reading()
		if h := observe(g.State(), g.Host, r); h.fill.Short() || r.Fill.Short() {
			g.reclaim(h, reclaimed, now)
		}
		g.SleepEarly(ctx)
	}
}

// reclaim drops the caches of idle containers for up to half a second.
func (g *Reliever) reclaim(h host, reclaimed map[int]time.Time, now time.Time) {
	for _, c := range reclaimOrder(h) {
		if time.Since(now) > time.Second/2 {
			return
		}
		if _, done := reclaimed[c.id]; done {
			continue
		}
		reclaimed[c.id] = now
		if err := g.Kernel.Reclaim(c.id, c.Cache); err != nil {
			g.Log.Debug("failed to reclaim the caches of a container", "container", c.id, "error", err)
		}
	}
}
