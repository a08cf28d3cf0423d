package load

import (
	"time"

	"github.com/vzcluster/vzcluster/cluster"
)

// MinHistory is how long a container must have run before it has a demand.
const MinHistory = 10 * time.Minute

// margin is the factor from the peak use to the demand, as in Rzadca et al., Autopilot: workload autoscaling at Google,
// EuroSys 2020. The histograms add up to 10% more, because they round up.
const margin = 1.02

// ramQuantile is the quantile of the memory use that counts as its peak. It includes a daily job of half an hour. CPU
// has a lower one, because a lack of it only slows programs down.
const ramQuantile = 0.98

// A short history may lack the busy hours. The margin is therefore higher by earlyMargin at first, and falls to its
// usual value at fullHistory.
const (
	earlyMargin = 0.5
	fullHistory = 20 * time.Hour
)

// Demands are multiples of these, so that the noise of an idle container does not change them.
const (
	cpuStep = 10 // millicores
	ramStep = 16 << 20
)

// Demand estimates the CPU and memory that the container needs. It returns zero before MinHistory.
func (t *Track) Demand() cluster.Demand {
	history := t.length()
	if history < MinHistory {
		return cluster.Demand{}
	}
	unknown := max(1-float64(history)/float64(fullHistory), 0)
	factor := margin + earlyMargin*unknown
	nextStep := func(value float64, step int64) int64 { return (int64(value*factor)/step + 1) * step }
	return cluster.Demand{
		MilliCPU: nextStep(t.CPU.Quantile(peakQuantile), cpuStep),
		RAM:      nextStep(t.RAM.Quantile(ramQuantile), ramStep),
	}
}

// LastMinute returns the CPU use in the last recorded interval, in millicores.
func (t *Track) LastMinute() int64 {
	if len(t.Hour) == 0 {
		return 0
	}
	return int64(t.Hour[len(t.Hour)-1].CPU)
}
