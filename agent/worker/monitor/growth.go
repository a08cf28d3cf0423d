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
)

// ContainerMemory is the memory of one container.
type ContainerMemory struct {
	runtime.MemoryUse
	// Growth is in bytes per second. It omits single steps, and what the container's limit will prevent.
	Growth int64
	// Rate is the change of Used in the last step of about a second, in bytes per second. MilliCPU is the CPU use
	// in that step.
	Rate, MilliCPU int64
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
}

func (h *history) add(sample memorySample) {
	h.last = sample
	if n := len(h.steps); n > 0 && sample.at.Sub(h.steps[n-1].at) < stepInterval {
		return
	}
	h.steps = append(h.steps, sample)
	h.steps = h.steps[max(len(h.steps)-growthSteps-1, 0):]
}

// memory evaluates the samples of a container with a limit in bytes; 0: none. Its growth is that of the slowest step,
// so that a boot or a single large allocation is not extrapolated.
func (h *history) memory(limit int64) ContainerMemory {
	m := ContainerMemory{MemoryUse: h.last.MemoryUse}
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
