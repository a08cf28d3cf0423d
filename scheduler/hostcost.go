package scheduler

import "github.com/vzcluster/vzcluster/cluster"

// hostValue is the gain from freeing a host of average cost, in percentage points.
const hostValue = 100

// hostCosts holds what it costs to keep each host switched on. Pack and Consolidate minimize the sum over the hosts
// that have containers.
type hostCosts struct {
	of      []int64 // by host: watts, or 1 if no host has a power draw
	mean    float64
	inWatts bool
	inUse   int64 // sum over the hosts that have containers
}

// newHostCosts returns the costs of the hosts. A host without a power draw counts as the average of those with one.
func newHostCosts(hosts []*cluster.Host) hostCosts {
	var sum, given int64
	for _, h := range hosts {
		if h.Watts > 0 {
			sum += h.Watts
			given++
		}
	}
	c := hostCosts{of: make([]int64, len(hosts)), mean: 1, inWatts: given > 0}
	if c.inWatts {
		c.mean = float64(sum) / float64(given)
	}
	for i, h := range hosts {
		c.of[i] = h.Watts
		if h.Watts <= 0 {
			c.of[i] = int64(c.mean + 0.5)
		}
	}
	return c
}

// points converts a cost to percentage points of an average host.
func (c *hostCosts) points(cost int64) float64 { return hostValue * float64(cost) / c.mean }

// Watts returns the power draw of the hosts that have containers, or 0 if no host has a power draw.
func (m *Model) Watts() int64 {
	if !m.cost.inWatts {
		return 0
	}
	return m.cost.inUse
}

// efficiency returns how many times a host can hold a demand, per cost. The resource that runs out first decides, so
// capacity that the workload cannot use counts for nothing.
func (m *Model) efficiency(h int, demand *cluster.Resources) float64 {
	p := &m.invCapacity[h]
	share := max(float64(demand.MilliCPU)*p.cpu, float64(demand.RAM)*p.ram, float64(demand.Disk)*p.disk,
		float64(demand.Containers)*p.slots)
	if share <= 0 {
		return 0
	}
	return 1 / (share * float64(m.cost.of[h]))
}
