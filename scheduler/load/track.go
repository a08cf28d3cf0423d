package load

import (
	"math"
	"slices"
	"time"
)

// Half-lives of the short mean (for rebalancing), the long mean (to filter bursts) and the peak histograms.
const (
	meanHalfLife = 3 * time.Minute
	longHalfLife = time.Hour
	peakHalfLife = 24 * time.Hour
)

// bootTime is how long CPU samples are ignored after a start.
const bootTime = time.Minute

// Counters holds a container's cumulative use on its current host. Waited is nil if unavailable.
type Counters struct {
	CPU                           int64 // microseconds
	RAM                           int64 // bytes, now
	Read, Written, Received, Sent int64 // bytes
	Waited                        *Pressure
}

// Pressure is the cumulative time that some process stalled on CPU, memory and I/O, in microseconds.
type Pressure struct{ CPU, RAM, IO int64 }

// Track holds the measurements of one container and migrates with it.
type Track struct {
	Born time.Time `json:"born"` // creation time of the container, because CTIDs are reused
	Mean Mean      `json:"mean"` // millicores
	Long Mean      `json:"long"` // millicores, with the long half-life
	CPU  Histogram `json:"cpu"`  // millicores
	RAM  Histogram `json:"ram"`  // bytes
	Hour []Point   `json:"hour"` // one point per minute, oldest first
	Day  []Point   `json:"day"`  // one point per 15 minutes

	at         time.Time // time and value of the last CPU sample on this host
	cpu        int64
	bootEnd    time.Time // end of the boot time
	recordedAt time.Time // end and counters of the last point
	recorded   Counters
}

// NewTrack returns an empty Track.
func NewTrack() *Track {
	return &Track{
		CPU: Histogram{Least: 10, HalfLife: peakHalfLife}, RAM: Histogram{Least: 1 << 20, HalfLife: peakHalfLife},
	}
}

// Started records that the container just started. It resets the counters and ignores the next minute, because booting
// does not predict later use.
func (t *Track) Started(at time.Time) {
	t.at = time.Time{}
	t.recordedAt = time.Time{}
	t.bootEnd = at.Add(bootTime)
}

// Tick records the cumulative CPU time on this host, in microseconds. A decrease indicates a restart.
func (t *Track) Tick(at time.Time, cpu int64) {
	elapsed := at.Sub(t.at)
	used := cpu - t.cpu
	first := t.at.IsZero()
	if !first && used < 0 {
		t.Started(at)
	}
	t.at = at
	t.cpu = cpu
	measured := !first && used >= 0 && elapsed > 0
	if !measured || at.Add(-elapsed).Before(t.bootEnd) {
		return
	}

	milli := float64(used) / float64(elapsed.Microseconds()) * 1000
	t.Mean.add(milli, elapsed, at, meanHalfLife)
	t.Long.add(milli, elapsed, at, longHalfLife)
	t.CPU.Add(milli, elapsed, at)
}

// Mean is an exponentially weighted moving average.
type Mean struct {
	Sum    float64   `json:"sum"`
	Weight float64   `json:"weight"`
	At     time.Time `json:"at"`
}

func (m *Mean) add(value float64, elapsed time.Duration, at time.Time, halfLife time.Duration) {
	fade := math.Exp2(-float64(at.Sub(m.At)) / float64(halfLife)) // 0 at first
	m.Sum = m.Sum*fade + value*elapsed.Seconds()
	m.Weight = m.Weight*fade + elapsed.Seconds()
	m.At = at
}

// Value returns the mean, or 0 without samples.
func (m Mean) Value() float64 {
	if m.Weight == 0 {
		return 0
	}
	return m.Sum / m.Weight
}

// peakQuantile is the quantile that counts as peak use.
const peakQuantile = 0.95

// Use returns the recent and peak CPU use in millicores, and the peak memory use in bytes.
func (t *Track) Use() (mean, peak, ram int64) {
	mean = int64(t.Mean.Value())
	return mean, max(int64(t.CPU.Quantile(peakQuantile)), mean), int64(t.RAM.Quantile(peakQuantile))
}

// Steady returns the lower of the short and long CPU means in millicores, which discounts both bursts and past load.
// Unmeasured time counts as idle.
func (t *Track) Steady() int64 {
	return int64(min(t.Mean.Value(), t.Long.Sum/(longHalfLife.Seconds()/math.Ln2)))
}

// Clone returns a deep copy.
func (t *Track) Clone() *Track {
	c := *t
	c.CPU.Weights = slices.Clone(t.CPU.Weights)
	c.RAM.Weights = slices.Clone(t.RAM.Weights)
	c.Hour = slices.Clone(t.Hour)
	c.Day = slices.Clone(t.Day)
	return &c
}
