package state

import (
	"maps"
	"slices"

	"github.com/vzcluster/vzcluster/cluster"
)

// SetDemands stores the demands of containers, which then reserve those instead of their limits. A demand may exceed
// the free capacity of its host, because it describes what is already in use. The command ignores containers that no
// longer exist, and does nothing unless the policy reserves by demand.
type SetDemands struct {
	Demands map[int]cluster.Demand `json:"demands"` // by CTID
}

func (c SetDemands) apply(s *State) (any, error) {
	ids := slices.Sorted(maps.Keys(c.Demands))
	for _, id := range ids {
		d := c.Demands[id]
		if min(d.MilliCPU, d.RAM) < 0 || max(d.MilliCPU, d.RAM) > cluster.Unlimited {
			return nil, cluster.Refuse(cluster.ErrInvalid, "the demand of container %d is out of range", id)
		}
	}
	if !s.policy.ReserveByDemand {
		return nil, nil
	}
	for _, id := range ids {
		old := s.containers.get(id)
		if old == nil || old.Demand == c.Demands[id] {
			continue
		}
		ct := *old
		ct.Demand = c.Demands[id]
		s.putContainer(&ct)
	}
	return nil, nil
}

// applyPolicy updates the reservations that depend on the policy.
func (s *State) applyPolicy() {
	for _, c := range s.list() {
		if c.State == cluster.Sleeping || c.Demand.Known() {
			s.putContainer(new(*c))
		}
	}
}
