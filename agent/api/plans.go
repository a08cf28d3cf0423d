package api

import (
	"cmp"

	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/cluster/setting"
)

// Settings holds the cluster's placement policy and automation settings.
type Settings struct {
	Policy     cluster.Policy     `json:"policy"`
	Automation cluster.Automation `json:"automation"`
}

// HostSetRequest changes a host; nil fields stay as they are.
type HostSetRequest struct {
	Reserve *cluster.Resources `json:"reserve,omitempty"`
	// bytes to add to the current reserve; replaces the memory in reserve
	ReserveRAMDelta  int64             `json:"reserve_ram_delta,omitempty"`
	ReserveDiskDelta int64             `json:"reserve_disk_delta,omitempty"` // the same for disk space
	MaxContainers    *int64            `json:"max_containers,omitempty"`
	Watts            *int64            `json:"watts,omitempty"`  // power draw while the host is on; 0 removes it
	Labels           map[string]string `json:"labels,omitempty"` // an empty value removes the label
	Power            *cluster.Power    `json:"power,omitempty"`
}

// ReserveOver returns the reserve that the request asks for, or nil if it keeps old. It fails as setting.AddToSize
// does.
func (r HostSetRequest) ReserveOver(old cluster.Resources) (*cluster.Resources, error) {
	var ram, disk *int64
	err := cmp.Or(
		setting.AddToSize("the reserved memory", &ram, old.RAM, r.ReserveRAMDelta),
		setting.AddToSize("the reserved disk space", &disk, old.Disk, r.ReserveDiskDelta),
	)
	noDelta := ram == nil && disk == nil
	if err != nil || noDelta {
		return r.Reserve, err
	}
	reserve := *cmp.Or(r.Reserve, &old)
	reserve.RAM = *cmp.Or(ram, &reserve.RAM)
	reserve.Disk = *cmp.Or(disk, &reserve.Disk)
	return &reserve, nil
}

// RemovedHost lists what the cluster loses with a host that is removed by force.
type RemovedHost struct {
	Containers []Container `json:"containers"` // including those in the trash
	Volumes    []Volume    `json:"volumes"`    // whose data is on the host
	Kept       []Volume    `json:"kept"`       // locked, because the host's containers may still write to them
	// Reassigned are the containers on shared storage, which other hosts take with their volumes and snapshots.
	Reassigned []Container `json:"reassigned,omitempty"`
}

// PowerRequest powers a host off or on.
type PowerRequest struct {
	On bool `json:"on"`
}

// PlanRequest starts a drain, consolidation, rebalance or rolling maintenance.
type PlanRequest struct {
	DryRun bool `json:"dry_run"`
	// Offline stops, migrates and restarts containers that cannot be migrated live. Otherwise they stay.
	Offline bool `json:"offline,omitempty"`
	Max     int  `json:"max,omitempty"` // consolidate: maximum number of hosts to free; 0: no limit
	// Parallel is the number of independent migrations that run concurrently; 0: DefaultParallel.
	Parallel int `json:"parallel,omitempty"`
	// Save stores the plan for approval instead of running it.
	Save bool `json:"save,omitempty"`
	// Partial skips containers that cannot be migrated. Otherwise one such container blocks the whole plan.
	Partial bool `json:"partial,omitempty"`
	Park    bool `json:"park,omitempty"` // consolidate: power off the freed hosts
	// rebalance: allowed difference in load, in percentage points; 0: 10
	Imbalance int      `json:"imbalance,omitempty"`
	Hosts     []string `json:"hosts,omitempty"` // maintain: the hosts, in order; empty: all
	Hook      string   `json:"hook,omitempty"`  // maintain: the hook to run on each host while it is empty
	// Steps is a saved plan to run unchanged; empty: compute a new plan.
	Steps []cluster.Move `json:"steps,omitempty"`
}

// Savings compares the hosts that would be in use after a consolidation, under both ways to reserve CPU and memory.
type Savings struct {
	Enabled  bool      `json:"enabled"` // the cluster reserves by demand already, so nothing is compared
	ByLimits Footprint `json:"by_limits,omitzero"`
	ByDemand Footprint `json:"by_demand,omitzero"`
	// Unmeasured counts the containers that have no demand yet. They count by their limits either way.
	Unmeasured int `json:"unmeasured"`
}

// Footprint is the number and the power draw of the hosts that have containers or standbys.
type Footprint struct {
	Hosts int   `json:"hosts"`
	Watts int64 `json:"watts,omitempty"` // absent if none of those hosts has a power draw
}

// Default and maximum of PlanRequest.Parallel.
const (
	DefaultParallel = 2
	MaxParallel     = 16
)
