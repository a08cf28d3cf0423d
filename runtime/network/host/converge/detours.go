package converge

import (
	"fmt"
	"maps"
	"slices"

	"github.com/vzcluster/vzcluster/runtime/network/host/drift"
)

// findDetours returns a failure for each address of a container that foreign routing keeps from its bridge.
func (r *repairer) findDetours(s scope) (all []drift.Outcome) {
	r.view.Reset()
	in := r.host.Inputs()
	for _, id := range slices.Sorted(maps.Keys(in.Containers)) {
		if inScope := s.shared || s.containers[id] || r.detoured; !inScope {
			continue
		}
		for address, bridge := range in.Destinations(id) {
			detour := r.view.Detour(address, bridge)
			changedMeanwhile := r.host.Inputs().Containers[id] != in.Containers[id]
			if detour == "" || changedMeanwhile {
				continue
			}
			d := drift.Difference{
				Object: "routing into " + bridge, Problem: fmt.Sprintf("is overridden for %s by %s", address, detour),
				Containers: []int{id},
			}
			advice := fmt.Errorf("the agent has not created that; see 'ip route get %s', and remove it", address)
			all = append(all, drift.Outcome{Difference: d, Err: advice})
		}
	}
	r.detoured = len(all) > 0
	return all
}
