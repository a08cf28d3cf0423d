package relief

import (
	"cmp"
	"slices"
	"time"

	"github.com/vzcluster/vzcluster/agent/worker/monitor"
	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/scheduler"
)

// host is what the decisions know. Sizes are in bytes.
type host struct {
	fill       scheduler.Fill // including the copies in transit
	containers []container    // those that run
}

type container struct {
	monitor.ContainerMemory
	id, priority int
	guarantee    int64
	leaving      bool // it is migrating, and will free all of its memory
}

func (c container) withinGuarantee() bool { return c.guarantee > 0 && c.Used <= c.guarantee }

func (h host) level(percent int64) int64 { return h.fill.Size / 100 * percent }

const (
	// throttlePercent is the level up to which nothing is throttled.
	throttlePercent = 80
	// ceilingPercent is the level that throttled containers approach. The rest is for migrations, whose dumps allocate
	// in the container, and for the executables of all containers.
	ceilingPercent = 95
	// leastRate is in bytes per second. Slower growth is never throttled, and a throttle below the ceiling allows that.
	leastRate = 1 << 20
	// leastMilliCPU is the lowest CPU limit that the kernel accepts.
	leastMilliCPU = 10
	// A throttle ends calmTime after the growth, and at the latest after longestThrottle.
	calmTime, longestThrottle = 5 * time.Second, 2 * time.Minute
	// adjustInterval is about the time after which a container has a new rate.
	adjustInterval = 900 * time.Millisecond
)

// brake is the throttle of one container, and its history. It has no throttle once it has lasted too long.
type brake struct {
	runtime.Throttle
	since, adjusted, grew time.Time
}

// nextBrakes returns the brakes that follow the given ones, by CTID. The growing containers share the memory below the
// ceiling in such a way that it lasts for scheduler.Lookahead.
func nextBrakes(h host, brakes map[int]brake, now time.Time) map[int]brake {
	next := map[int]brake{}
	if h.fill.Used <= h.level(throttlePercent) {
		return next
	}

	var growing []container
	var total int64
	for _, c := range h.containers {
		total += max(c.Rate, 0)
		_, braked := brakes[c.id]
		grows := braked || c.Rate > leastRate
		if grows && !c.withinGuarantee() {
			growing = append(growing, c)
		}
	}
	budget := (h.level(ceilingPercent) - h.fill.Used) / int64(scheduler.Lookahead/time.Second)
	for _, c := range growing {
		allowed := max(budget/int64(len(growing)), leastRate)
		b, braked := brakes[c.id]
		tooFast := total > budget && c.Rate > allowed
		if braked && budget <= 0 {
			b = b.hold(c, now)
		} else if braked {
			b = b.adjust(c, allowed, now)
		} else if tooFast {
			b = newBrake(c, allowed, now)
		}
		if now.Sub(b.grew) < calmTime {
			next[c.id] = b
		}
	}
	return next
}

func newBrake(c container, allowed int64, now time.Time) brake {
	throttle := runtime.Throttle{Memory: c.Used + allowed, MilliCPU: max(c.MilliCPU*allowed/c.Rate, leastMilliCPU)}
	return brake{Throttle: throttle, since: now, adjusted: now, grew: now}
}

// hold returns the brake for a host at its ceiling. The threshold no longer rises, which stops the growth on cgroup v2.
// The brake then stays although the container seems calm.
func (b brake) hold(c container, now time.Time) brake {
	next := b.adjust(c, leastRate, now)
	next.Memory = min(next.Memory, b.Memory)
	next.grew = now
	return next
}

// adjust returns the brake that lets c grow by the allowed bytes per second.
func (b brake) adjust(c container, allowed int64, now time.Time) brake {
	if c.Rate > leastRate/4 {
		b.grew = now
	}
	if now.Sub(b.since) >= longestThrottle {
		b.Throttle = runtime.Throttle{}
		return b
	}
	elapsed := now.Sub(b.adjusted)
	if elapsed < adjustInterval {
		return b
	}

	// The threshold must not follow the use: the kernel delays an allocation by how far the use is above it.
	b.Memory = min(b.Memory+allowed*elapsed.Milliseconds()/1000, c.Used+2*allowed)
	fitting := b.MilliCPU * allowed / max(c.Rate, allowed/2)
	b.MilliCPU = max(fitting, b.MilliCPU/4, leastMilliCPU)
	b.MilliCPU = min(b.MilliCPU, 4*max(c.MilliCPU, leastMilliCPU)) // more than that has no effect
	b.adjusted = now
	return b
}

// oomLevels returns the order in which the kernel must choose its victims, as levels by CTID. Containers within their
// guarantees have level 0, and the lowest priority has the highest level. If all are equal, all have level 0.
func oomLevels(h host) map[int]int {
	var priorities []int
	var guarantee int64
	for _, c := range h.containers {
		if c.withinGuarantee() {
			guarantee = max(guarantee, c.guarantee)
		} else {
			priorities = append(priorities, c.priority)
		}
	}
	slices.Sort(priorities)
	priorities = slices.Compact(priorities)
	levels := map[int]int{}
	if guarantee == 0 && len(priorities) < 2 {
		return levels
	}

	// Even the highest priority must outweigh a process that fills its guarantee and has the usual score.
	least := 0
	if guarantee > 0 {
		least = min(int(guarantee*10/h.fill.Size)+2, runtime.MaxOOMLevel-1)
	}
	for _, c := range h.containers {
		if c.withinGuarantee() {
			continue
		}
		rank, _ := slices.BinarySearch(priorities, c.priority)
		steps := max(len(priorities)-1, 1)
		below := (rank*(runtime.MaxOOMLevel-least) + steps - 1) / steps // rounded up, so that only the lowest is first
		levels[c.id] = runtime.MaxOOMLevel - below
	}
	return levels
}

const (
	// A host thrashes if it has less than thrashPercent and thrashBytes available for thrashTime, and has read
	// thrashRefaults pages again in that time. After a kill, killPause is enough.
	thrashPercent, thrashBytes = 2, 128 << 20
	thrashTime, killPause      = 5 * time.Second, time.Second
	thrashRefaults             = 256
)

// thrashing finds a host that is out of memory while the kernel kills nothing. The kernel can go on for minutes to drop
// the executables of the containers and to read them again, and all containers stall meanwhile.
type thrashing struct {
	due      time.Time // zero while memory is available
	refaults int64     // at the start
}

// lasts adds a reading, and reports whether a process must be killed.
func (t *thrashing) lasts(r monitor.Reading, now time.Time) bool {
	if r.Available >= min(r.Fill.Size/100*thrashPercent, thrashBytes) {
		*t = thrashing{}
		return false
	}
	if now.Before(t.due) {
		return false
	}
	thrashed := !t.due.IsZero() && r.Refaults-t.refaults >= thrashRefaults
	*t = thrashing{due: now.Add(thrashTime), refaults: r.Refaults}
	return thrashed
}

func (t *thrashing) killed(now time.Time) { t.due = now.Add(killPause) }

// killOrder returns the containers that exceed their guarantees, with the lowest priority and the most memory first.
// It omits those that are leaving, and the higher priorities, which must not suffer in their place.
func killOrder(h host) []container {
	order := slices.DeleteFunc(slices.Clone(h.containers), container.withinGuarantee)
	slices.SortStableFunc(order, func(a, b container) int {
		return cmp.Or(cmp.Compare(a.priority, b.priority), cmp.Compare(b.Used-b.guarantee, a.Used-a.guarantee))
	})
	first := slices.IndexFunc(order, func(c container) bool { return c.leaving })
	if first < 0 {
		return order
	}
	highest := order[first].priority
	return slices.DeleteFunc(order, func(c container) bool { return c.leaving || c.priority > highest })
}

// idleMilliCPU is the use up to which a container can do without its caches.
const idleMilliCPU = 20

// reclaimOrder returns the idle containers without a guarantee, with the lowest priority and the most cache first.
func reclaimOrder(h host) []container {
	idle := slices.DeleteFunc(slices.Clone(h.containers), func(c container) bool {
		return c.guarantee > 0 || c.MilliCPU > idleMilliCPU
	})
	slices.SortStableFunc(idle, func(a, b container) int {
		return cmp.Or(cmp.Compare(a.priority, b.priority), cmp.Compare(b.Cache, a.Cache))
	})
	return idle
}
