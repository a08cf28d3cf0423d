package scheduler

import (
	"math"

	"github.com/vzcluster/vzcluster/cluster"
)

// Parameters of the pack policy; see docs/internals/scheduler.md.
const (
	emptyHostPenalty = 1     // makes every empty host score below every used one
	wasteHosts       = 32    // used hosts from which the waste table counts; below, pack is best fit
	bestFitHosts     = 24    // the weight of best fit is the square of this, divided by the used hosts
	priorDemand      = 0.25  // of the largest host; keeps the first containers from deciding which shape of host suits
	baseTolerance    = 0.001 // waste tolerance when usable capacity is at its target
	minTolerance     = 0.5   // divided by the used hosts: the lowest waste tolerance
	usableTarget     = 0.003 // target usable capacity, per used host
	usableExcess     = 0.012 // how far an early opening may raise it above the target, per used host
	batchTarget      = 0.5   // extra target per used host if all containers arrive in batches with per-host limits
	warmupCount      = 1500  // containers after which that extra has decayed to 1/e
)

// choosePack returns the best used host. It returns the best empty host if no used host fits, if affinities prefer it,
// or if the used host would waste too much.
func (m *Model) choosePack(it *Item, skip func(int) bool) int {
	used := m.best(it, skip, true)
	affinity := len(it.Rules.Affinities) > 0
	if used.host >= 0 && !affinity && m.addedWaste(used.host, &it.Need) <= m.wasteTolerance() {
		return used.host
	}

	empty := m.best(it, skip, false)
	switch {
	case used.host < 0:
		return empty.host
	case empty.host < 0:
		return used.host
	case empty.score > used.score:
		return empty.host
	case affinity:
		return used.host
	}

	extraWaste := m.addedWaste(used.host, &it.Need) - m.addedWaste(empty.host, &it.Need)
	if extraWaste > m.wasteTolerance() {
		return empty.host
	}
	return used.host
}

// addedWaste returns how much the expected waste of a host grows if it takes the need.
func (m *Model) addedWaste(h int, need *cluster.Resources) float64 {
	left := m.free[h].Sub(*need)
	return m.wasteTable.waste(&left) - m.waste[h]
}

// wasteTolerance returns the waste above which an empty host is preferred although a used one fits. That pays only if
// later containers fill both hosts, so the usable capacity is limited to a small share of the used hosts. The share is
// larger at first if batches with per-host limits arrive, because they cannot use much of that capacity.
func (m *Model) wasteTolerance() float64 {
	w := m.wasteTable
	used := float64(m.used)
	target := used * (usableTarget + batchTarget*w.batched*math.Exp(-float64(w.count)/warmupCount))
	if m.used < wasteHosts || m.usable+1 > target+usableExcess*used {
		return math.Inf(1)
	}
	return max(baseTolerance*math.Exp(m.usable-target), minTolerance/used)
}

// packScore rates a used host from -0.5 to 0.5, and an empty one below that.
//
// Best fit lets lightly loaded hosts run empty, and saves a part of one host. The waste table saves a share of all
// hosts, but needs many arrivals to come true. The weight therefore shifts to the table as the cluster grows.
func (m *Model) packScore(h int, need *cluster.Resources) float64 {
	if len(m.hostItems[h]) == 0 {
		return m.openingScore(h, need)/2 - emptyHostPenalty
	}
	free := &m.free[h]
	p := &m.invCapacity[h]
	left := (float64(free.MilliCPU-need.MilliCPU)*p.cpu + float64(free.RAM-need.RAM)*p.ram) / 2
	if m.used < wasteHosts {
		return -left / 2
	}
	weight := bestFitHosts / float64(m.used)
	return max(-m.addedWaste(h, need)-weight*weight*left, -1) / 2
}

// openingScore rates an empty host from 0 to 1, by how much of the cluster's workload it holds per cost. The larger
// host wins a tie.
func (m *Model) openingScore(h int, need *cluster.Resources) float64 {
	w := m.wasteTable
	demand := m.demand.Add(*need)
	demand.MilliCPU += int64(priorDemand * cpuCells / w.cpu)
	demand.RAM += int64(priorDemand * ramCells / w.ram)
	cpu, ram := w.shares(&demand)
	relative := m.efficiency(h, &demand) * max(cpu, ram) * m.cost.mean // 1 for the largest host at the average cost
	cpu, ram = w.shares(&m.capacity[h])
	relative *= 1 + 1e-6*(cpu+ram)
	return relative / (1 + relative)
}
