// Package monitor measures the containers of this host: their usage over time and the limits that they hit. It reports
// usage to the leader as a hint for placement.
//
// The one rule for callers: its data is best effort and may be lost in a crash, so no correctness may depend on it.
package monitor

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"sync"
	"time"

	"github.com/vzcluster/vzcluster/agent/config"
	"github.com/vzcluster/vzcluster/agent/store"
	"github.com/vzcluster/vzcluster/agent/worker"
	"github.com/vzcluster/vzcluster/agent/worker/applied"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/sys/stall"
	"github.com/vzcluster/vzcluster/runtime/sys/wait"
)

// LimitWatcher records an event when a container of this host hits a limit. It also trims the boot logs.
type LimitWatcher struct {
	DiskStats worker.DiskStats
	Execer    worker.Execer
	Memory    worker.Memory
	Stats     worker.Stats
	Updater   worker.Updater

	Host    string
	Store   *store.Store
	Applied *applied.Records
	Timing  config.Timing
	Record  func(cluster.TimelineEvent)

	inherited map[int]applied.Run // runs found at startup; the previous agent recorded their hits

	trims stall.Tracker

	pollMu sync.Mutex // guards this group
	seen   map[int]counterSample
	// recordedKills counts by CTID the kills that have an event, and that seen does not include yet.
	recordedKills map[int]int64

	named namedKills

	throttled sync.Map // CTID -> when relief last throttled it

	mu   sync.Mutex
	hits map[hitKey]Hits
}

// Hits counts how often a container hit one limit on this host since the agent started.
type Hits struct {
	Events   int64
	Failures int64 // the sum of the events' counts, such as killed processes
	last     time.Time
}

type hitKey struct {
	container int
	resource  string
}

// beanProcesses is the beancounter of processes and threads.
const beanProcesses = "numproc"

// counterSample holds the counters of one run of a container. A new generation or epoch counts from zero.
type counterSample struct {
	generation, epoch uint64
	cpu               int64 // CPU time used
	beans             map[string]runtime.Bean
	diskFull          string // the text of the event, or "" if the disk has space
	at                time.Time
	rateTotals        map[string]int64 // totals by rate name
}

// Open notes which containers are running already. Call it before the reconciler runs.
func (lw *LimitWatcher) Open() {
	lw.inherited = lw.Applied.Runs()
	lw.seen = map[int]counterSample{}
	lw.recordedKills = map[int]int64{}
	lw.hits = map[hitKey]Hits{}
}

// Run polls the counters until ctx is done.
func (lw *LimitWatcher) Run(ctx context.Context) error {
	wait.Every(ctx.Done(), max(lw.Timing.Survey/10, 10*time.Millisecond), func() { lw.poll(time.Now().UTC()) })
	return nil
}

// poll checks the counters of every running container once.
func (lw *LimitWatcher) poll(now time.Time) {
	lw.pollMu.Lock()
	defer lw.pollMu.Unlock()
	lw.recordNamedKills()
	here := map[int]bool{}
	for _, c := range lw.Store.State().On(lw.Host) {
		if c.State != cluster.Running {
			continue
		}
		cpu, err := lw.Stats.CPUTime(c.ID)
		if err != nil {
			continue // it just exited
		}
		here[c.ID] = true
		old, known := lw.seen[c.ID]
		sameRun := known && old.epoch == c.Epoch && old.generation == c.Generation
		if sameRun && old.cpu == cpu {
			continue // an idle container hits no limit
		}
		_ = lw.Updater.ProtectInit(c.ID) // the next poll tries again
		if c.Operation == "" {           // an operation may be copying the layer
			// The container can make it fail or wait, and then only fills its own disk.
			trim := func() (any, error) { return nil, lw.Execer.TrimLog(c.ID) }
			_, _ = stall.Run(&lw.trims, c.ID, stall.Patience, trim)
		}
		if lw.Updater.LimitCgroups(c.ID) {
			lw.record(c, "cgroups", fmt.Sprintf("exceeded the limit of %d cgroups or %d levels of them, "+
				"and can create no more until it is restarted", runtime.MaxCgroups, runtime.MaxCgroupDepth), 1)
		}
		if beans, err := lw.Stats.Beans(c.ID); err == nil {
			lw.compare(c, beans, now)
			seen := lw.seen[c.ID]
			seen.cpu = cpu
			lw.seen[c.ID] = seen
		}
	}
	for id := range lw.seen {
		if !here[id] {
			delete(lw.seen, id)
			lw.throttled.Delete(id)
		}
	}
	maps.DeleteFunc(lw.recordedKills, func(id int, _ int64) bool {
		_, err := lw.Stats.CPUTime(id)
		return err != nil // its counter is gone
	})
	lw.mu.Lock()
	defer lw.mu.Unlock()
	maps.DeleteFunc(lw.hits, func(k hitKey, _ Hits) bool { return lw.Store.State().Container(k.container) == nil })
}

// KilledByOOM records the final counters of a container that exited by itself, and reports whether the OOM killer ran
// since the last poll. Call it before the counters are removed.
func (lw *LimitWatcher) KilledByOOM(c *cluster.Container) (oomKilled bool) {
	lw.pollMu.Lock()
	defer lw.pollMu.Unlock()
	beans, err := lw.Stats.Beans(c.ID)
	if err != nil {
		return false
	}
	killed := func() int64 { return lw.seen[c.ID].beans[runtime.BeanOOM].Failures }
	before := killed()
	if lw.compare(c, beans, time.Now().UTC()) {
		oomKilled = killed() > before
	}
	delete(lw.seen, c.ID) // the next run counts from zero
	delete(lw.recordedKills, c.ID)
	return oomKilled
}

func (lw *LimitWatcher) record(c *cluster.Container, resource, message string, times int64) {
	e := c.NewEvent(cluster.TypeLimitHit, message, "")
	e.Resource = resource
	e.Count = times
	lw.Record(e)
	lw.mu.Lock()
	defer lw.mu.Unlock()
	key := hitKey{c.ID, resource}
	lw.hits[key] = Hits{lw.hits[key].Events + 1, lw.hits[key].Failures + times, time.Now().UTC()}
}

// Hits returns the hits by CTID and resource.
func (lw *LimitWatcher) Hits() map[int]map[string]Hits {
	lw.mu.Lock()
	defer lw.mu.Unlock()
	all := map[int]map[string]Hits{}
	for key, hits := range lw.hits {
		if all[key.container] == nil {
			all[key.container] = map[string]Hits{}
		}
		all[key.container][key.resource] = hits
	}
	return all
}

// lastHit returns when the container last hit the limit of resource, or the zero time.
func (lw *LimitWatcher) lastHit(container int, resource string) time.Time {
	lw.mu.Lock()
	defer lw.mu.Unlock()
	return lw.hits[hitKey{container, resource}].last
}

func describeDiskFull(why error) string {
	if why == nil {
		return ""
	}
	if errors.Is(why, runtime.ErrContainerInodes) {
		return "it ran out of inodes; raise --disk, which adds inodes, or delete files"
	}
	return "its disk was full; raise --disk or delete files in it"
}

// describeHit describes new failures of a resource, or returns "" if they are not worth an event. CPU throttling is
// routine, so it counts only if most periods were throttled.
func describeHit(b runtime.Bean, held, failures int64) string {
	const minThrottled = 10
	rare := failures < minThrottled || 2*failures < held
	switch {
	case failures <= 0:
		return ""
	case b.Name == runtime.BeanCPU && rare:
		return ""
	case b.Name == runtime.BeanCPU:
		return "it was throttled by its CPU limit most of the time; raise --cpus"
	case b.Name == runtime.BeanSoft:
		return "it exceeded its soft memory limit and was throttled while memory was reclaimed; raise --ram-soft"
	case b.Name == beanProcesses:
		return fmt.Sprintf("it hit its limit of %d processes; raise --pids", b.Limit)
	case b.Name == "physpages", b.Name == "privvmpages":
		return "it hit its memory limit and memory was reclaimed; raise --ram"
	case b.Name == "swappages":
		return "its swap was full; raise --swap"
	}
	return "it hit its limit of " + b.Name
}

// NoteThrottle says that relief throttles a container. The kernel counts that as hits of the container's own limits.
func (lw *LimitWatcher) NoteThrottle(id int) { lw.throttled.Store(id, time.Now()) }

// byRelief reports whether the hits of a resource since a time may stem from a throttle.
func (lw *LimitWatcher) byRelief(id int, resource string, since time.Time) bool {
	at, throttled := lw.throttled.Load(id)
	affected := resource == runtime.BeanCPU || resource == runtime.BeanSoft
	since = since.Add(-calmInterval) // the notes may be that far apart
	return affected && throttled && at.(time.Time).After(since)
}

// compare records the failures since the previous sample and reports whether there were any. For an inherited run, the
// first sample is only a baseline. For other runs it records only a full disk, OOM kills and refused forks, because
// every start briefly hits some limit.
func (lw *LimitWatcher) compare(c *cluster.Container, beans []runtime.Bean, now time.Time) (changed bool) {
	old, known := lw.seen[c.ID]
	known = known && old.generation == c.Generation && old.epoch == c.Epoch
	if !known {
		old = counterSample{}
	}
	if !lw.Applied.Current(c) { // about to restart: the counters belong to the previous run
		return false
	}
	fresh := !known && lw.inherited[c.ID] != applied.Run{Generation: c.Generation, Epoch: c.Epoch}
	next := counterSample{
		generation: c.Generation, epoch: c.Epoch, at: now, beans: map[string]runtime.Bean{},
		rateTotals: map[string]int64{}, diskFull: describeDiskFull(lw.DiskStats.DiskFull(c.ID)),
	}
	addEvent := func(resource, what string, times int64) {
		lw.record(c, resource, what, times)
		changed = true
	}
	hasBaseline := known || fresh
	if hasBaseline && next.diskFull != "" && next.diskFull != old.diskFull {
		addEvent("disk", next.diskFull, 1)
	}
	for _, b := range beans {
		next.beans[b.Name] = b
		was := old.beans[b.Name]
		if b.Name == runtime.BeanOOM {
			lw.recordNamedKills()
			rise := b.Failures - was.Failures
			if !hasBaseline {
				rise = min(rise, lw.recordedKills[c.ID])
			}
			lw.recordOtherKills(c, max(rise, 0))
			changed = changed || rise > 0
			continue
		}
		refusedSinceStart := fresh && b.Name == beanProcesses
		if !known && !refusedSinceStart {
			continue
		}
		if lw.byRelief(c.ID, b.Name, old.at) {
			continue
		}
		if text := describeHit(b, b.Held-was.Held, b.Failures-was.Failures); text != "" {
			addEvent(b.Name, text, b.Failures-was.Failures)
		}
	}
	if hasRates(c.Limits) {
		if u, err := lw.Stats.Usage(c.ID); err == nil {
			for _, r := range ratesOf(c, u) {
				if before, counted := old.rateTotals[r.name]; known && counted && r.reached(before, now.Sub(old.at)) {
					addEvent(r.name, r.message, 1)
				}
				next.rateTotals[r.name] = r.total
			}
		}
	}
	lw.seen[c.ID] = next
	return changed
}
