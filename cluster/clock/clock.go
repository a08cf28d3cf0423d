// Package clock compares this host's wall clock with those of the other hosts. It keeps each of their readings together
// with the monotonic time of its arrival, so it notices a jump of the own clock at once, without the network.
//
// The one rule for callers: let nothing expire unless the Reading is Trusted.
package clock

import (
	"maps"
	"slices"
	"sync"
	"time"
)

// Tolerance is by how much two clocks that agree may differ.
const Tolerance = 2 * time.Minute

// patience is how long a new Clock waits for the first reading of another host.
const patience = 15 * time.Second

// Clock is safe for concurrent use.
type Clock struct {
	host    string
	wall    func() time.Time
	started time.Time
	alone   func() bool

	mu sync.Mutex
	// A host's origin is what its wall clock would have shown at the time started. Only a jump changes it.
	origins  map[string]time.Time
	agreed   time.Time // the own origin when it last agreed with another host; may be zero
	answered bool      // by any host
	down     string    // the host whose reading Forget has kept
}

// New returns the Clock of a host. Wall reads its wall clock. Alone reports whether the cluster has no other hosts.
func New(host string, wall func() time.Time, alone func() bool) *Clock {
	return &Clock{host: host, wall: wall, alone: alone, started: time.Now(), origins: map[string]time.Time{}}
}

// Wall returns the time of the wall clock, right or wrong.
func (c *Clock) Wall() time.Time { return c.wall() }

func (c *Clock) originOf(wall time.Time) time.Time { return wall.Round(0).Add(-time.Since(c.started)) }

// Observe records what the clock of another host shows now. The zero time says that its agent does not tell.
func (c *Clock) Observe(host string, wall time.Time) {
	c.mu.Lock()
	c.answered = true
	c.dropDown()
	if !wall.IsZero() {
		c.origins[host] = c.originOf(wall)
	}
	c.mu.Unlock()
	c.Read() // records the agreement, even if nobody else reads before a jump
}

// Forget drops the reading of a host that is down. The last reading stays until any host answers, because a wrong
// clock must not become trusted by being left alone.
func (c *Clock) Forget(host string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if _, known := c.origins[host]; known && len(c.origins) == 1 {
		c.down = host
		return
	}
	delete(c.origins, host)
}

// dropDown drops the reading that Forget has kept. It needs mu.
func (c *Clock) dropDown() {
	delete(c.origins, c.down)
	c.down = ""
}

// Reading is the time, as well as this host can know it.
type Reading struct {
	// Trusted says that the wall clock agrees with the majority of the hosts that are up, including this one.
	Trusted bool
	// Now is the wall clock if that is trusted. Otherwise it continues from the last trusted time. If there is none,
	// it is the earlier one of the own time and that of the others, because usage is never taken back.
	Now time.Time
	// Latest is the latest time that it may be. Credentials expire by it.
	Latest time.Time
}

// Read returns the time.
func (c *Clock) Read() Reading {
	wall := c.wall()
	own := c.originOf(wall)
	alone := c.alone()
	c.mu.Lock()
	defer c.mu.Unlock()
	hasNotJumped := agree(c.agreed, own)
	othersHaveJumped := hasNotJumped && !c.hasMajority(own, own)
	if alone || othersHaveJumped {
		c.dropDown()
	}
	if len(c.origins) == 0 {
		awaitsOthers := !alone && !c.answered && time.Since(c.started) < patience
		return Reading{Trusted: !awaitsOthers, Now: wall, Latest: wall}
	}
	if c.hasMajority(own, own) {
		c.agreed = own
		return Reading{Trusted: true, Now: wall, Latest: wall}
	}

	if hasNotJumped && !c.hasMajority(c.median(), own) { // one wrong host must not end all sessions
		return Reading{Now: wall, Latest: wall}
	}

	others := c.median().Sub(own)
	correction := min(others, 0)
	if !c.agreed.IsZero() {
		correction = c.agreed.Sub(own)
	}
	return Reading{Now: shift(wall, correction), Latest: shift(wall, max(0, others, correction))}
}

// shift drops the monotonic reading, which would move too.
func shift(t time.Time, by time.Duration) time.Time { return t.Round(0).Add(by) }

// Correct takes a recent time of the wall clock, and returns it as Reading.Now would have shown it.
func (c *Clock) Correct(t time.Time) time.Time {
	r := c.Read()
	if r.Trusted {
		return t
	}
	return shift(t, r.Now.Sub(c.wall()))
}

func agree(a, b time.Time) bool { return a.Sub(b).Abs() <= Tolerance }

// hasMajority reports whether most hosts agree with an origin. It needs mu.
func (c *Clock) hasMajority(origin, own time.Time) bool {
	votes := 0
	if agree(origin, own) {
		votes++
	}
	for _, other := range c.origins {
		if agree(origin, other) {
			votes++
		}
	}
	return 2*votes > len(c.origins)+1
}

// median returns the middle origin of the other hosts. It needs mu.
func (c *Clock) median() time.Time {
	return slices.SortedFunc(maps.Values(c.origins), time.Time.Compare)[len(c.origins)/2]
}

// Wrong returns the hosts whose clocks agree with no majority, with the time that each shows. Of two hosts that
// disagree, those are both.
func (c *Clock) Wrong() map[string]time.Time {
	own := c.originOf(c.wall())
	c.mu.Lock()
	defer c.mu.Unlock()
	all := maps.Clone(c.origins)
	all[c.host] = own
	wrong := map[string]time.Time{}
	for host, origin := range all {
		if !c.hasMajority(origin, own) {
			wrong[host] = origin.Add(time.Since(c.started))
		}
	}
	return wrong
}
