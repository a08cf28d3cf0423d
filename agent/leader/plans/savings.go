package plans

import (
	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/scheduler"
)

// Savings predicts what reserving by demand would save. Concurrent calls share one result, because it is costly.
func (pl *Planner) Savings() api.Savings {
	result, _, _ := pl.savings.Do("", func() (any, error) {
		snap := pl.Placement.Snapshot("")
		if snap.Policy.ReserveByDemand {
			return api.Savings{Enabled: true, Unmeasured: snap.Unmeasured()}, nil
		}
		s := scheduler.SavingsByDemand(snap)
		return api.Savings{
			ByLimits: api.Footprint(s.ByLimits), ByDemand: api.Footprint(s.ByDemand), Unmeasured: s.Unmeasured,
		}, nil
	})
	return result.(api.Savings)
}
