package cluster

// Policy holds the cluster-wide settings for placement and for the isolation of containers.
type Policy struct {
	Placement Placement `json:"placement,omitempty"` // empty: spread
	// Overcommit ratios in percent; 0 means 100. Guaranteed memory is never overcommitted.
	CPUPercent  int64 `json:"cpu_percent,omitempty"`
	RAMPercent  int64 `json:"ram_percent,omitempty"`
	DiskPercent int64 `json:"disk_percent,omitempty"`
	// SleepPercent is the share of its memory and CPU that a sleeping container reserves; 0 means 100.
	SleepPercent int64 `json:"sleep_percent,omitempty"`
	// ReserveByDemand lets a container reserve its measured demand of CPU and memory instead of its limits.
	ReserveByDemand bool `json:"reserve_by_demand,omitzero"`
	// Survive keeps enough spare capacity for all protected containers to fit after any one host fails.
	Survive bool `json:"survive,omitempty"`
	// Limits for plans: concurrent migrations per host, and bits per second per host and in total. A migration's rate
	// is estimated from the container's last one. 0 means no limit beyond the plan's own.
	MovesPerHost int     `json:"moves_per_host,omitempty"`
	HostMoveRate BitRate `json:"host_move_rate,omitempty"`
	MoveRate     BitRate `json:"move_rate,omitempty"`
	// ProjectLinks names the projects whose containers may reach each other. By default none may.
	ProjectLinks ProjectLinks `json:"project_links,omitempty"`
	// ContainerAPIAccess lets all containers reach the API port of the hosts.
	ContainerAPIAccess bool `json:"container_api_access,omitempty"`
}

// NewPolicy returns the policy of a new cluster. It overcommits CPU tenfold, because few containers are busy at once
// and the kernel shares cores fairly. With up to 5 GiB per core and 512 MiB per container, memory then runs out first.
// Memory and disk cannot be shared that way.
func NewPolicy() Policy { return Policy{CPUPercent: 1000} }

// maxPercent limits overcommit; higher values are probably typos.
const maxPercent = 10_000

// Unlimited is the capacity of a resource that a host does not declare. Sums over 10,000 hosts do not overflow.
const Unlimited = 1 << 45

// Offer returns the capacity that a host offers to containers: its capacity minus its reserve, times the overcommit
// ratio. Undeclared network capacity and container counts are unlimited.
func (p Policy) Offer(h *Host) Resources {
	have := h.Capacity.Sub(h.Reserve)
	var pools PoolSpace
	for _, own := range h.Storage {
		if own.Fault == "" {
			pools = pools.Plus(SpaceIn(own.Name, percent(own.Capacity, p.DiskPercent)), 1)
		}
	}
	return Resources{
		MilliCPU:   percent(have.MilliCPU, p.CPUPercent),
		RAM:        percent(have.RAM, p.RAMPercent),
		Disk:       percent(have.Disk, p.DiskPercent),
		Network:    declared(h.Capacity.Network, have.Network),
		Containers: declared(h.MaxContainers, h.MaxContainers),
		Guaranteed: have.RAM,
		Cores:      h.Capacity.MilliCPU,
		Pools:      pools,
	}
}

func percent(n, p int64) int64 {
	if p == 0 || p == 100 {
		return n
	}
	return n / 100 * p // divide first to avoid overflow; the rounding error is negligible
}

func declared[T ~int64](capacity, offer T) T {
	if capacity == 0 {
		return Unlimited
	}
	return offer
}

// Check returns ErrInvalid if the policy is invalid.
func (p Policy) Check() error {
	if err := checkPlacement(p.Placement); err != nil {
		return err
	}
	for name, v := range map[string]int64{"cpu": p.CPUPercent, "memory": p.RAMPercent, "disk": p.DiskPercent} {
		if v < 0 || v > maxPercent { // 0 selects the default
			return Refuse(ErrInvalid, "invalid overcommit of %d%% for %s; use 1 to %d, where 100 means no overcommit",
				v, name, maxPercent)
		}
	}
	if p.SleepPercent < 0 || p.SleepPercent > 100 {
		return Refuse(ErrInvalid, "invalid share of %d%% for sleeping containers; use 1 to 100", p.SleepPercent)
	}
	if p.MovesPerHost < 0 || p.HostMoveRate < 0 || p.MoveRate < 0 {
		return Refuse(ErrInvalid, "migration limits cannot be negative; use 0 for no limit")
	}
	return p.ProjectLinks.check()
}

// HostRateLimit returns the bandwidth for the migrations of one host: the lower of the two limits, or 0 for no limit.
func (p Policy) HostRateLimit() BitRate {
	if p.HostMoveRate == 0 || p.MoveRate == 0 {
		return max(p.HostMoveRate, p.MoveRate)
	}
	return min(p.HostMoveRate, p.MoveRate)
}
