package monitor

import (
	"time"

	"github.com/vzcluster/vzcluster/agent/worker/applied"
	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/scheduler"
)

const (
	stepInterval = 900 * time.Millisecond // the least time between two of the samples that show a growth
	growthSteps  = 3                      // a container grows if its memory has risen in so many steps in a row
	leastGrowth  = 256 << 10              // bytes per second; less is noise

	// A container is Growing for growingTime after it has gained leastRise bytes.
	growingTime, leastRise = 2 * time.Second, 1 << 20
	meanTime               = 10 * time.Minute // about how far back the mean reaches
)

// ContainerMemory is the memory of one container.
type ContainerMemory struct {
	runtime.MemoryUse
	// Growth is in bytes per second. It omits single steps, and what the container's limit will prevent.
	Growth int64
	// Rate is the change of Used in the last step of about a second, in bytes per second. MilliCPU is the CPU use
	// in that step.
	Rate, MilliCPU int64
	// Mean is the mean of Used in the last minutes.
	Mean int64
	// Growing says that Used has risen in the last seconds, also in a single step.
	Growing bool
	// Rereads says that the container reads its files again and again because the host is short.
	Rereads bool
}

type memorySample struct {
	runtime.MemoryUse
	at  time.Time
	cpu int64 // microseconds
}

// history holds the recent samples of one run of a container.
type history struct {
	run   applied.Run
	last  memorySample
	steps []memorySample // at least stepInterval apart

	mean    float64
	age     time.Duration // of the mean
	low     int64         // the lowest use since rose
	rose    time.Time
	rereads rereads
}

// follow updates the mean and the time of the last rise. The mean begins at 0, so a new container is above it.
func (h *history) follow(sample memorySample) {
	if !h.last.at.IsZero() {
		elapsed := min(max(sample.at.Sub(h.last.at), 0), meanTime)
		h.age = min(h.age+elapsed, meanTime)
		h.mean += (float64(h.last.Used) - h.mean) * elapsed.Seconds() / (h.age + time.Second).Seconds()
	}
	h.low = min(h.low, sample.Used)
	if sample.Used-h.low >= leastRise {
		h.low = sample.Used
		h.rose = sample.at
	}
	h.last = sample
}

func (h *history) add(sample memorySample) {
	h.follow(sample)
	if n := len(h.steps); n > 0 {
		if sample.at.Sub(h.steps[n-1].at) < stepInterval {
			return
		}
		h.rereads.add(h.steps[n-1], sample)
	}
	h.steps = append(h.steps, sample)
	h.steps = h.steps[max(len(h.steps)-growthSteps-1, 0):]
}

// memory evaluates the samples of a container with a limit in bytes; 0: none. Its growth is that of the slowest step,
// so that a boot or a single large allocation is not extrapolated.
func (h *history) memory(limit int64) ContainerMemory {
	m := ContainerMemory{MemoryUse: h.last.MemoryUse, Mean: int64(h.mean)}
	m.Growing = h.last.at.Sub(h.rose) < growingTime
	for i := 1; i < len(h.steps); i++ {
		from := h.steps[i-1]
		to := h.steps[i]
		millis := to.at.Sub(from.at).Milliseconds()
		m.Rate = (to.Used - from.Used) * 1000 / millis
		m.MilliCPU = (to.cpu - from.cpu) / millis
		if i == 1 || m.Rate < m.Growth {
			m.Growth = m.Rate
		}
	}

	if limit > 0 {
		m.Growth = min(m.Growth, (limit-m.Used)/int64(scheduler.Lookahead/time.Second))
	}
	if len(h.steps) <= growthSteps || m.Growth < leastGrowth {
		m.Growth = 0
	}
	return m
}
