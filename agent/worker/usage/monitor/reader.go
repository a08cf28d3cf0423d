package monitor

import (
	"maps"
	"sync"
	"time"

	"github.com/vzcluster/vzcluster/agent/worker"
	"github.com/vzcluster/vzcluster/agent/worker/applied"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/runtime"
)

// Reader reads the counters of containers for the Gauge, the Sampler and the UsageTracker. While a container uses no
// CPU time, Reader repeats its last values, because the other counters cost much more and hardly change. It is safe for
// concurrent use.
type Reader struct {
	Stats  worker.Stats
	Memory worker.Memory

	usages   counterCache[runtime.Usage]
	memories counterCache[runtime.MemoryUse]
}

// counted holds counters of one run of a container.
type counted[T any] struct {
	value T
	cpu   int64     // the CPU time in microseconds
	at    time.Time // when value was read from the kernel
	run   applied.Run
}

// describes reports whether the counters are of the present run of c. Another run counts from zero.
func (v counted[T]) describes(c *cluster.Container) bool {
	return v.run == runOf(c) && !v.at.IsZero()
}

func runOf(c *cluster.Container) applied.Run {
	return applied.Run{Generation: c.Generation, Epoch: c.Epoch}
}

// usage fails unless c has a cgroup. So does memory.
func (r *Reader) usage(c *cluster.Container, now time.Time) (counted[runtime.Usage], error) {
	return r.usages.read(c, now, idleSampleAge, r.Stats.CPUTime, r.Stats.Usage)
}

func (r *Reader) memory(c *cluster.Container, now time.Time) (counted[runtime.MemoryUse], error) {
	return r.memories.read(c, now, staleSampleAge, r.Stats.CPUTime, r.Memory.Memory)
}

// counterCache holds the last counters of one kind, by CTID.
type counterCache[T any] struct {
	mu     sync.Mutex
	last   map[int]counted[T]
	pruned time.Time
}

func (cc *counterCache[T]) read(
	c *cluster.Container, now time.Time, maxAge time.Duration,
	cpuTime func(id int) (int64, error), counters func(id int) (T, error),
) (counted[T], error) {
	cpu, err := cpuTime(c.ID)
	if err != nil {
		return counted[T]{}, err
	}
	cc.mu.Lock()
	v := cc.last[c.ID]
	cc.mu.Unlock()
	idle := v.describes(c) && v.cpu == cpu
	if idle && now.Sub(v.at) < maxAge {
		return v, nil
	}

	v = counted[T]{cpu: cpu, at: now, run: runOf(c)}
	if v.value, err = counters(c.ID); err != nil {
		return v, err
	}
	cc.mu.Lock()
	defer cc.mu.Unlock()
	if cc.last == nil {
		cc.last = map[int]counted[T]{}
	}
	cc.last[c.ID] = v
	if now.Sub(cc.pruned) >= maxAge { // containers leave without notice
		maps.DeleteFunc(cc.last, func(_ int, old counted[T]) bool { return now.Sub(old.at) >= maxAge })
		cc.pruned = now
	}
	return v, nil
}
