package scheduler

import (
	"slices"

	"github.com/vzcluster/vzcluster/cluster"
)

// Footprint is the number and the power draw of the hosts that have containers or standbys.
type Footprint struct {
	Hosts int   `json:"hosts"`
	Watts int64 `json:"watts,omitempty"` // 0 if none of those hosts has a power draw
}

// Savings compares the results of a consolidation under both ways to reserve CPU and memory.
type Savings struct {
	ByLimits Footprint `json:"by_limits"`
	ByDemand Footprint `json:"by_demand"`
	// Unmeasured counts the containers that have no demand yet. They count by their limits in both results.
	Unmeasured int `json:"unmeasured"`
}

// SavingsByDemand predicts what a cluster that reserves by limits would save if it reserved by demand. It plans two
// consolidations, so it can take seconds on a large cluster.
func SavingsByDemand(snap Snapshot) Savings {
	savings := Savings{ByLimits: snap.consolidatedFootprint(), Unmeasured: snap.Unmeasured()}
	snap.Policy.ReserveByDemand = true
	demands := map[int]cluster.Demand{}
	for _, c := range snap.Containers {
		demands[c.ID] = snap.Uses[c.ID].Demand
	}
	savings.ByDemand = snap.WithDemands(demands).consolidatedFootprint()
	return savings
}

// Unmeasured counts the containers that have no demand yet.
func (s Snapshot) Unmeasured() (n int) {
	for _, c := range s.Containers {
		known := c.Demand.Known() || s.Uses[c.ID].Demand.Known()
		if !known && !c.InTrash() {
			n++
		}
	}
	return n
}

// WithDemands returns the snapshot after the state has stored these demands, by CTID.
func (s Snapshot) WithDemands(demands map[int]cluster.Demand) Snapshot {
	s.Hosts = slices.Clone(s.Hosts)
	s.Containers = slices.Clone(s.Containers)
	hosts := map[string]*HostView{}
	for i := range s.Hosts {
		hosts[s.Hosts[i].Name] = &s.Hosts[i]
	}
	for i := range s.Containers {
		c := &s.Containers[i]
		demand, changes := demands[c.ID]
		if !changes {
			continue
		}
		before := c.Need()
		c.Demand = demand
		c.UpdateDemand(s.Policy)
		for _, name := range []string{c.Host, c.HA.Standby} {
			if h := hosts[name]; h != nil {
				h.Reserved = h.Reserved.Add(c.Need().Sub(before))
			}
		}
	}
	return s
}

// RevisedDemands returns the demands that the state should store now, by CTID. It omits those that stay.
func (s Snapshot) RevisedDemands() map[int]cluster.Demand {
	revised := map[int]cluster.Demand{}
	for _, c := range s.Containers {
		if d := c.Demand.Revise(s.Uses[c.ID].Demand); d != c.Demand {
			revised[c.ID] = d
		}
	}
	return revised
}

func (s Snapshot) consolidatedFootprint() (f Footprint) {
	plan := Consolidate(s, 0)
	targets := plan.targets()
	for _, h := range s.after(plan.Moves).Hosts {
		inUse := h.Reserved.Containers > 0 || slices.Contains(targets, h.Name)
		if inUse && !slices.Contains(plan.Freed, h.Name) {
			f.Hosts++
			f.Watts += h.Watts
		}
	}
	return f
}
