package config

import (
	"time"
)

// Timing holds the agent's timeouts and intervals. The defaults suit a LAN.
type Timing struct {
	Quorum    time.Duration // how long a request waits for a leader
	Stale     time.Duration // time without a leader after which reads use the local state
	DeadHost  time.Duration // time after which a dead voter is replaced
	Measure   time.Duration // interval between CPU usage samples
	Survey    time.Duration // approximate interval between preflight checks of a running container
	Restart   time.Duration // first back-off of the restart policy; it doubles up to 60 times this value
	Retry     time.Duration // initial retry delay; it doubles up to 20 times this value
	Lease     time.Duration // time for which a grant delays a takeover; it must be the same on all hosts
	Unhealthy time.Duration // time without contact to an existing leader after which a host is unhealthy
	Notify    time.Duration // time for which problems must stay the same before a notification reports them
	FirstSync time.Duration // how long a plan waits for the standbys that it has replaced
	Fault     time.Duration // how long a network fault of a host lasts before anything moves away

	WallClock func() time.Time // reads the wall clock for the checks of clocks; only tests replace it
}

// WithDefaults returns t with its zero fields set to the defaults.
func (t Timing) WithDefaults() Timing {
	def := func(d *time.Duration, v time.Duration) {
		if *d == 0 {
			*d = v
		}
	}
	def(&t.Quorum, 4*time.Second)
	def(&t.Stale, 2500*time.Millisecond)
	def(&t.DeadHost, 15*time.Second)
	def(&t.Unhealthy, 10*time.Second)
	def(&t.Survey, 30*time.Second)
	def(&t.Measure, 15*time.Second)
	def(&t.Restart, time.Second)
	def(&t.Retry, 100*time.Millisecond)
	def(&t.Lease, 7*time.Second)
	def(&t.Notify, 30*time.Second)
	def(&t.FirstSync, 30*time.Minute)
	def(&t.Fault, 30*time.Second)
	if t.WallClock == nil {
		t.WallClock = time.Now
	}
	return t
}
