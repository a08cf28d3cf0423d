package load

import (
	"time"

	"github.com/vzcluster/vzcluster/cluster"
)

// MinHistory is how long a container must have run before it has a demand.
const MinHistory = 10 * time.Minute

// A demand is a quantile of the use, times a margin. Memory has the higher quantile, because a lack of CPU only slows
// programs down. The method is that of Rzadca et al., Autopilot: workload autoscaling at Google, EuroSys 2020.
const (
	cpuQuantile = 0.95
	ramQuantile = 0.98
	margin      = 1.05
)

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
	history := span(t.Day) + span(t.sinceQuarter())
	if history < MinHistory {
		return cluster.Demand{}
	}
	unknown := max(1-float64(history)/float64(fullHistory), 0)
	factor := margin + earlyMargin*unknown
	nextStep := func(value float64, step int64) int64 { return (int64(value*factor)/step + 1) * step }
	return cluster.Demand{
		MilliCPU: nextStep(t.CPU.Quantile(cpuQuantile), cpuStep),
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
