package cluster

import "cmp"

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
	d := c.Demand.Within(&c.Spec)
	c.ReservedDemand = Demand{MilliCPU: scale(d.MilliCPU, p.CPUPercent), RAM: scale(d.RAM, p.RAMPercent)}
}

// Within returns the demand that a container counts with: at most its limits, and at least its guarantee. An unknown
// demand stays zero.
func (d Demand) Within(spec *Spec) Demand {
	if !d.Known() {
		return Demand{}
	}
	limits := spec.Limits.Resources()
	if limits.RAM > 0 {
		d.RAM = min(d.RAM, limits.RAM)
	}
	d.RAM = max(d.RAM, spec.Rules.Guarantee)
	if limits.MilliCPU > 0 {
		d.MilliCPU = min(d.MilliCPU, limits.MilliCPU)
	}
	return d
}

// WithoutRatios converts reserved CPU and memory to real cores and bytes. It reverses what UpdateDemand does.
func (p Policy) WithoutRatios(reserved Resources) Demand {
	return Demand{
		MilliCPU: reserved.MilliCPU * 100 / cmp.Or(p.CPUPercent, 100),
		RAM:      reserved.RAM * 100 / cmp.Or(p.RAMPercent, 100),
	}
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
