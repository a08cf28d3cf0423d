package cluster

// ReliefLevel is the feature level of demands, and of migrations that may exceed the reservations of their target.
const ReliefLevel Level = 2

// Demand is an amount of CPU and memory that a container needs according to its measured use, including a margin. The
// zero value means that too little is known.
type Demand struct {
	MilliCPU int64 `json:"milli_cpu"`
	RAM      int64 `json:"ram"` // bytes
}

// Known reports whether the demand was measured.
func (d Demand) Known() bool { return d.RAM > 0 }

// lowerPercent is the share of a stored demand below which a measurement replaces it.
const lowerPercent = 92

// Revise returns the demand to store after a measurement. A value rises at once, but falls only by a clear step, so
// that the stored demand changes rarely.
func (d Demand) Revise(measured Demand) Demand {
	if !measured.Known() {
		return d
	}
	revise := func(stored, now int64) int64 {
		if now > stored || now < stored*lowerPercent/100 {
			return now
		}
		return stored
	}
	return Demand{MilliCPU: revise(d.MilliCPU, measured.MilliCPU), RAM: revise(d.RAM, measured.RAM)}
}

// UpdateDemand derives the reservation of a container from its demand and the policy.
//
// Hosts offer their capacity times the overcommit ratios, which are guesses about containers that count by their
// limits. A demand is no guess. It is therefore multiplied by the same ratios, and counts against the real capacity.
func (c *Container) UpdateDemand(p Policy) {
	c.ReservedDemand = Demand{}
	if !p.ReserveByDemand {
		c.Demand = Demand{}
	}
	if !c.Demand.Known() {
		return
	}
	limits := c.Limits.Resources()
	ram := max(min(c.Demand.RAM, limits.RAM), c.Rules.Guarantee)
	cpu := c.Demand.MilliCPU
	if limits.MilliCPU > 0 {
		cpu = min(cpu, limits.MilliCPU)
	}
	c.ReservedDemand = Demand{MilliCPU: scale(cpu, p.CPUPercent), RAM: scale(ram, p.RAMPercent)}
}

// scale is like percent, but exact for small values.
func scale(n, p int64) int64 {
	if n > Unlimited || p == 0 {
		return percent(n, p)
	}
	return n * p / 100
}

// OvercommitsMemory reports whether the limits of the running containers of a host may exceed its memory.
func (p Policy) OvercommitsMemory() bool { return p.RAMPercent > 100 || p.ReserveByDemand }

// Relieves reports whether the cluster acts by itself when a host runs short of memory or CPU.
func (a Automation) Relieves(p Policy) bool { return p.OvercommitsMemory() && !a.NoRelief }
