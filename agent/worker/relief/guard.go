// Package relief is what a host with overcommitted memory does when it runs short: it drops caches, puts idle
// containers to sleep, and slows the growing ones down until the leader has migrated containers away. It also keeps the
// containers from taking the memory of the agent, and tells the kernel whose processes to kill first.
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
	"github.com/vzcluster/vzcluster/agent/worker/monitor"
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
	// SetOOMLevel and KillFirst are those of worker.Updater.
	KillFirst   func(id int) (name string, err error)
	SetOOMLevel func(id, level int) error
	// SleepEarly puts one idle container to sleep, and reports whether it found one.
	SleepEarly func(context.Context) bool
	// NoteThrottle is that of monitor.LimitWatcher.
	NoteThrottle func(id int)
	Record       func(cluster.TimelineEvent)
	Log          *slog.Logger

	limit     *int64 // what Confine has set; nil: unknown
	sampled   time.Time
	thrashing thrashing
	runs      map[int]run
	brakes    map[int]brake
	announced map[int]time.Time
}

// run is what the guard has set for one run of a container.
type run struct {
	generation, epoch uint64
	oomLevel          int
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

// observe returns the host as of a reading, and whether relief is on.
func (g *Reliever) observe(s *state.State, r monitor.Reading) (h host, on bool) {
	h.fill = r.Fill
	h.fill.Used += r.Transit
	for _, c := range s.On(g.Host) {
		if memory, runs := r.Containers[c.ID]; runs {
			h.containers = append(h.containers, container{
				ContainerMemory: memory, id: c.ID, priority: c.Rules.Priority, guarantee: c.Rules.Guarantee,
				leaving: s.ActiveMigration(c.ID) != nil,
			})
		}
	}
	return h, s.Automation().Relieves(s.Policy())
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

	h, on := g.observe(s, r)
	var levels map[int]int
	if on {
		levels = oomLevels(h)
	}
	g.applyLevels(s, h, levels)
	if !on {
		g.applyBrakes(nil)
		return false
	}
	if g.thrashing.lasts(r, now) {
		g.kill(s, h)
	}
	brakes := nextBrakes(h, g.brakes, now)
	g.announce(s, h, brakes, now)
	g.applyBrakes(brakes)
	return h.fill.Soon().Short()
}

// kill kills one process, in the first container of the order that has one.
func (g *Reliever) kill(s *state.State, h host) {
	for _, victim := range killOrder(h) {
		c := s.Container(victim.id)
		name, err := g.KillFirst(c.ID)
		if err != nil || name == "" {
			continue
		}

		message := fmt.Sprintf("its process %q was killed because its host ran out of memory; add hosts, "+
			"overcommit less, or raise --priority or --guarantee", name)
		e := c.NewEvent(cluster.TypeLimitHit, message, fmt.Sprintf("%s used %s", g.Host, h.fill))
		e.Resource = runtime.BeanOOM
		e.Count = 1
		g.Record(e)
		g.thrashing.killed(time.Now())
		return
	}
}

// confine limits the containers together to what the host offers. The rest of the machine's memory then stays with the
// agent and its migrations, and the kernel looks for victims only among the containers.
func (g *Reliever) confine(s *state.State, r monitor.Reading) {
	var limit int64
	if h := s.Host(g.Host); h != nil && s.Automation().Relieves(s.Policy()) {
		limit = max(h.Capacity.RAM-h.Reserve.RAM, 0)
	}
	if g.limit != nil && *g.limit == limit {
		return
	}
	raises := g.limit != nil && *g.limit > 0 && limit > *g.limit
	wouldKill := limit > 0 && r.Fill.Used+r.Transit > limit/100*ceilingPercent
	if wouldKill && !raises {
		return
	}

	g.limit = &limit
	if err := g.Kernel.Confine(limit); err != nil {
		g.Log.Warn("failed to set the memory limit of all containers", "error", err)
	}
}

// applyLevels sets the OOM levels that differ. In a run that is new to the guard, it also ends an inherited throttle.
func (g *Reliever) applyLevels(s *state.State, h host, levels map[int]int) {
	runs := map[int]run{}
	for _, running := range h.containers {
		c := s.Container(running.id)
		want := run{generation: c.Generation, epoch: c.Epoch, oomLevel: levels[c.ID]}
		had, known := g.runs[c.ID]
		if !known || had.generation != want.generation || had.epoch != want.epoch {
			g.throttle(c.ID, runtime.Throttle{})
			delete(g.brakes, c.ID)
			had = run{generation: c.Generation, epoch: c.Epoch, oomLevel: -1}
		}
		runs[c.ID] = had
		if had == want || c.State != cluster.Running {
			continue
		}
		if err := g.SetOOMLevel(c.ID, want.oomLevel); err != nil {
			g.Log.Debug("failed to set the OOM level of a container", "container", c.ID, "error", err)
			continue
		}
		runs[c.ID] = want
	}
	g.runs = runs
}

func (g *Reliever) applyBrakes(brakes map[int]brake) {
	for id := range g.brakes {
		g.NoteThrottle(id)
		if _, stays := brakes[id]; !stays {
			g.throttle(id, runtime.Throttle{})
		}
	}
	for id, b := range brakes {
		g.NoteThrottle(id)
		if b.Throttle != g.brakes[id].Throttle {
			g.throttle(id, b.Throttle)
		}
	}
	g.brakes = brakes
}

func (g *Reliever) throttle(id int, t runtime.Throttle) {
	if err := g.Kernel.Throttle(id, t); err != nil {
		g.Log.Warn("failed to change the throttle of a container", "container", id, "error", err)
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
		h, _ := g.observe(g.State(), g.Reading())
		if h.fill.Short() {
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
