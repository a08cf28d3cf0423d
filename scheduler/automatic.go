package scheduler

import (
	"cmp"
	"slices"
	"time"

	"github.com/vzcluster/vzcluster/cluster"
)

// Hold tells whether a condition has lasted. The zero value is ready for use.
type Hold struct{ since time.Time }

// Lasted records whether the condition holds now, and reports whether it has done so for at least d.
func (h *Hold) Lasted(holds bool, now time.Time, d time.Duration) bool {
	if !holds {
		h.since = time.Time{}
		return false
	}
	if h.since.IsZero() {
		h.since = now
	}
	return now.Sub(h.since) >= d
}

// Automatic returns the snapshot for the plans that the cluster starts by itself. It ignores bursts of CPU use, and
// protects the containers that were migrated recently.
func (s Snapshot) Automatic(a cluster.Automation, now time.Time) Snapshot {
	s = s.Steady()
	s.Now = now
	s.Cooldown = time.Duration(a.RestMS) * time.Millisecond
	return s
}

// AsIfAwake returns the snapshot in which the parked hosts accept containers.
func (s Snapshot) AsIfAwake(parked []string) Snapshot {
	s.Hosts = slices.Clone(s.Hosts)
	for i := range s.Hosts {
		if h := &s.Hosts[i]; slices.Contains(parked, h.Name) {
			h.State = cluster.HostActive
			h.Alive = true
			h.Unhealthy = false
			h.DiskFull = false
		}
	}
	return s
}

// maxExchanged is the most hosts that an automatic plan empties in exchange for larger ones.
const maxExchanged = 16

// NextConsolidation plans to empty one host, if spare percent of the capacity stay free. Otherwise it tries to exchange
// several hosts for empty or parked ones. The function consolidate plans to empty up to a number of hosts.
//
// It returns an empty plan if one with less than half the moves becomes possible when the cooldowns end. Otherwise a
// container that has just arrived on an empty host would draw all containers of another host to it.
func NextConsolidation(snap Snapshot, spare int, parked []string, consolidate func(Snapshot, int) Plan) Plan {
	for limit := 1; limit <= maxExchanged; limit *= 2 {
		plan := consolidate(snap, limit)
		if len(plan.Freed) > 0 && SparePercent(snap.Hosts, plan.Freed, plan.targets()) >= spare {
			rested := snap
			rested.Cooldown = 0
			later := consolidate(rested, limit)
			if later.Gain >= plan.Gain && 2*len(later.Moves) < len(plan.Moves) {
				break
			}
			return plan
		}
		if limit >= len(snap.Hosts)-1 || !snap.exchangeable(parked) {
			break
		}
	}
	return Plan{}
}

// targets returns the hosts that receive a container or a standby.
func (p Plan) targets() (hosts []string) {
	for _, m := range p.Moves {
		hosts = append(hosts, m.To)
	}
	for _, m := range p.Standbys {
		hosts = append(hosts, m.To)
	}
	return hosts
}

// exchangeable reports whether an empty host differs from a host in use, so that an exchange may gain something.
func (s Snapshot) exchangeable(parked []string) bool {
	for _, e := range s.Hosts {
		differs := func(h HostView) bool {
			alike := h.Capacity == e.Capacity && h.Watts == e.Watts
			return h.Reserved != cluster.Resources{} && !alike
		}
		active := e.Alive && e.State == cluster.HostActive
		available := active || slices.Contains(parked, e.Name)
		if available && e.Reserved == (cluster.Resources{}) && slices.ContainsFunc(s.Hosts, differs) {
			return true
		}
	}
	return false
}

// SparePercent returns the free percentage of the active hosts in their scarcest resource: unreserved memory,
// unreserved CPU, or unused memory. It leaves out the hosts in without, and includes those in with.
func SparePercent(hosts []HostView, without, with []string) int {
	var capacity, taken cluster.Resources
	for _, h := range hosts {
		taken = taken.Add(h.Reserved)
		taken.UsedRAM += h.Memory.Used
		active := h.State == cluster.HostActive && h.Alive && !h.Unhealthy && !h.DiskFull
		included := active || slices.Contains(with, h.Name)
		if included && !slices.Contains(without, h.Name) {
			capacity.RAM += h.Capacity.RAM
			capacity.MilliCPU += h.Capacity.MilliCPU
			capacity.UsedRAM += cmp.Or(h.Memory.Size, h.Capacity.Guaranteed)
		}
	}
	left := func(capacity, taken int64) int {
		if capacity <= 0 {
			return 0
		}
		return int(max(capacity-taken, 0) * 100 / capacity)
	}
	unreserved := min(left(capacity.RAM, taken.RAM), left(capacity.MilliCPU, taken.MilliCPU))
	return min(unreserved, left(capacity.UsedRAM, taken.UsedRAM))
}
