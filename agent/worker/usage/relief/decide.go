package relief

import (
	"cmp"
	"slices"
	"time"

	"github.com/vzcluster/vzcluster/agent/worker/usage/monitor"
	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/scheduler"
)

// host is what the decisions know. Sizes are in bytes.
type host struct {
	fill          scheduler.Fill // including the copies in transit, and without any cache that the kernel can drop
	machineIsFull bool           // the machine has less left than the common limit of the containers
	containers    []container    // those that run
}

type container struct {
	monitor.ContainerMemory
	id, priority int
	guarantee    int64
	demand       int64 // 0: unknown
	leaving      bool  // it is migrating, and will free all of its memory
}

func (c container) withinGuarantee() bool { return c.guarantee > 0 && c.Used <= c.guarantee }

func (h host) level(percent int64) int64 { return h.fill.Size / 100 * percent }

// reliefComes reports whether a migration is about to free memory.
func (h host) reliefComes() bool {
	return slices.ContainsFunc(h.containers, func(c container) bool { return c.leaving })
}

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
	// longestWait replaces longestThrottle while a migration is about to free memory.
	longestWait = 10 * time.Minute
	// adjustInterval is about the time after which a container has a new rate.
	adjustInterval = 900 * time.Millisecond
)

// brake is the throttle of one container, and its history. It has no throttle once it has lasted too long.
type brake struct {
	runtime.Throttle
	since, until, adjusted, grew time.Time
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
	reliefComes := h.reliefComes()
	for _, c := range growing {
		allowed := max(budget/int64(len(growing)), leastRate)
		b, braked := brakes[c.id]
		if braked && reliefComes {
			b = b.prolong(now)
		}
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
	return brake{Throttle: throttle, since: now, until: now.Add(longestThrottle), adjusted: now, grew: now}
}

// prolong returns a brake that lasts for calmTime at least, unless its throttle has ended or would exceed longestWait.
func (b brake) prolong(now time.Time) brake {
	until := now.Add(calmTime)
	ended := b.Throttle == runtime.Throttle{}
	allowed := !ended && until.Sub(b.since) <= longestWait
	if allowed && until.After(b.until) {
		b.until = until
	}
	return b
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
	if !now.Before(b.until) {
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

const (
	// A host thrashes if it has less than thrashPercent and thrashBytes available for thrashTime, and has read
	// thrashRefaults bytes again in that time. After a kill, killPause is enough.
	thrashPercent, thrashBytes = 2, 128 << 20
	thrashTime, killPause      = 5 * time.Second, time.Second
	thrashRefaults             = 1 << 20
	// longestStall is how long a host may thrash while a migration is about to free memory.
	longestStall = 2 * time.Minute
)

// thrashing finds a host that is out of memory while the kernel kills nothing. The kernel can go on for minutes to drop
// the executables of the containers and to read them again, and all containers stall meanwhile.
type thrashing struct {
	since    time.Time // when the host was last known not to thrash
	due      time.Time // zero while memory is available
	refaults int64     // at the start
}

// lasts adds a reading, and reports whether a process must be killed. A throttle on cgroup v2 drops executables too, so
// a host that waits for a migration can look like one that nothing helps.
func (t *thrashing) lasts(r monitor.Reading, reliefComes bool, now time.Time) bool {
	if r.Available >= min(r.Fill.Size/100*thrashPercent, thrashBytes) {
		*t = thrashing{}
		return false
	}
	since := cmp.Or(t.since, now)
	restarted := thrashing{since: since, due: now.Add(thrashTime), refaults: r.Refaulted}
	waitsForRelief := reliefComes && now.Sub(since) < longestStall
	if waitsForRelief {
		*t = restarted // the memory is free only a moment after the migration
		return false
	}
	if now.Before(t.due) {
		return false
	}
	thrashed := !t.due.IsZero() && r.Refaulted-t.refaults >= thrashRefaults
	*t = restarted
	if !thrashed {
		t.since = now
	}
	return thrashed
}

func (t *thrashing) killed(now time.Time) { t.due = now.Add(killPause) }

// minorShare divides what counts little for the order of kills, but must still decide if nothing else does.
const minorShare = 16

// excess returns how far a container is above its demand. The mean stands in for a demand that is not known yet. A rise
// within the demand counts little, and so does all of it while the container does not grow.
func (c container) excess() int64 {
	demand := max(cmp.Or(c.demand, c.Mean), c.guarantee)
	excess := max(c.Used-demand, 0) + max(c.Used-c.Mean, 0)/minorShare
	if !c.Growing {
		return excess / minorShare
	}
	return excess
}

// notable is the least memory that is worth a container's init, or that can be the cause of a shortage.
const notable = 16 << 20

// spares reports whether the kill would stop the container and free next to nothing. Files in a tmpfs are freed only
// with init.
func (c container) spares(v runtime.Victim) bool { return v.IsInit && c.Used < notable }

// killOrder returns the containers with the lowest priority and the largest excess first, and those within their
// guarantees last. It returns none if other programs have filled the machine, so that the kernel can choose those.
func killOrder(h host) []container {
	if h.machineIsFull && !slices.ContainsFunc(h.containers, func(c container) bool { return c.excess() >= notable }) {
		return nil
	}
	order := slices.Clone(h.containers)
	slices.SortStableFunc(order, func(a, b container) int {
		return cmp.Or(
			cmp.Compare(a.rank(), b.rank()), cmp.Compare(a.priority, b.priority),
			cmp.Compare(b.excess(), a.excess()), cmp.Compare(b.Used, a.Used),
		)
	})
	return order
}

func (c container) rank() int {
	if c.withinGuarantee() {
		return 1
	}
	return 0
}

// The containers leave the machine a share of the host's size, within bounds in bytes.
const marginShare, leastMargin, mostMargin = 32, 32 << 20, 256 << 20

// commonLimit returns the limit of all containers together, given what the host offers and the present limit. They
// reach it before the machine runs out, so the agent still has memory then. It does not fall so far that it kills.
func commonLimit(r monitor.Reading, offered, present int64) int64 {
	margin := min(max(offered/marginShare, leastMargin), mostMargin)
	limit := min(offered, r.Held()+r.OnMachine-margin)
	safe := r.Held() / ceilingPercent * 100
	if present > 0 {
		safe = min(safe, present)
	}
	limit = max(limit, safe, leastMargin)
	similar := present > 0 && max(limit-present, present-limit) < margin/4
	if similar && limit != offered {
		return present
	}
	return limit
}

// idleMilliCPU is the use up to which a container can do without its caches.
const idleMilliCPU = 20

// reclaimOrder returns the idle containers without a guarantee, with the lowest priority and the most cache first.
func reclaimOrder(h host) []container {
	idle := slices.DeleteFunc(slices.Clone(h.containers), func(c container) bool {
		return c.guarantee > 0 || c.MilliCPU > idleMilliCPU || c.Rereads
	})
	slices.SortStableFunc(idle, func(a, b container) int {
		return cmp.Or(cmp.Compare(a.priority, b.priority), cmp.Compare(b.Cache, a.Cache))
	})
	return idle
}
