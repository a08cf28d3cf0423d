package placement

import (
	"maps"
	"sync"
	"time"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/agent/peer"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/cluster/state"
	"github.com/vzcluster/vzcluster/scheduler"
)

// usageTTL is how long a usage report stays valid.
const usageTTL = 12 * time.Minute

// UsageCache holds the usage that hosts have reported. Only the leader uses it.
type UsageCache struct {
	mu     sync.Mutex
	uses   map[int]cachedUsage
	hosts  map[string]hostReport
	purged time.Time
	sums   map[string]HostUse // cached result of ByHost
	summed time.Time
}

// HostUse is the measured use of a host's containers.
type HostUse struct {
	CPU, RecentCPU int64          // millicores, over the last minutes and in the last minute
	Memory, Disk   scheduler.Fill // zero: the host has not reported them
	Arriving       int64          // bytes of memory that the containers use which are migrating to the host
}

type cachedUsage struct {
	scheduler.Use
	created time.Time // of the container, because CTIDs are reused
	at      time.Time
}

// hostReport is the last report of a host. Its fills omit the use of the containers, so that a container counts on its
// new host as soon as its migration is committed.
type hostReport struct {
	pressure     *api.Pressure
	memory, disk scheduler.Fill
	at           time.Time

	memoryShort, diskShort episode
}

// Record stores a host's report. It ignores containers that the host does not own.
func (h *UsageCache) Record(s *state.State, host string, r peer.UsageReport, now time.Time) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.uses == nil {
		h.uses = map[int]cachedUsage{}
		h.hosts = map[string]hostReport{}
	}
	report := hostReport{pressure: r.Pressure, memory: r.Memory, disk: r.Disk, at: now}
	report.memoryShort = h.hosts[host].memoryShort.after(r.Memory, now)
	report.diskShort = h.hosts[host].diskShort.after(r.Disk, now)
	for _, c := range s.On(host) {
		if use, reported := r.Uses[c.ID]; reported {
			h.uses[c.ID] = cachedUsage{Use: use, created: c.Created, at: now}
		}
		use, _ := h.useOf(c)
		report.memory.Used -= use.Memory
		report.disk.Used -= use.Disk
	}
	for id, use := range r.Uses {
		if c := s.Container(id); c != nil && c.Host != host { // the host does not know yet that it has left
			report.memory.Used -= use.Memory
			report.disk.Used -= use.Disk
		}
	}
	h.hosts[host] = report
	h.summed = time.Time{}
	if now.Sub(h.purged) > time.Minute {
		maps.DeleteFunc(h.uses, func(_ int, use cachedUsage) bool { return now.Sub(use.at) > usageTTL })
		maps.DeleteFunc(h.hosts, func(_ string, r hostReport) bool { return now.Sub(r.at) > usageTTL })
		h.purged = now
	}
}

// useOf returns the use of a container in its present state. It needs mu.
func (h *UsageCache) useOf(c *cluster.Container) (use scheduler.Use, known bool) {
	cached, known := h.uses[c.ID]
	if !known || !cached.created.Equal(c.Created) {
		return scheduler.Use{}, false
	}
	if c.State != cluster.Running && c.State != cluster.Migrating {
		return scheduler.Use{Disk: cached.Disk, Demand: cached.Demand}, true
	}
	return cached.Use, true
}

// ByHost returns the use of each host. The result is cached for a second, so that a placement need not visit every
// container. The caller must not change it.
func (h *UsageCache) ByHost(s *state.State) map[string]HostUse {
	h.mu.Lock()
	sums := h.sums
	fresh := time.Since(h.summed) < time.Second
	h.mu.Unlock()
	if fresh {
		return sums
	}
	_, sums = h.all(s)
	h.mu.Lock()
	h.sums = sums
	h.summed = time.Now()
	h.mu.Unlock()
	return sums
}

// ByContainer returns the use of each container that has been reported, by CTID.
func (h *UsageCache) ByContainer(s *state.State) map[int]scheduler.Use {
	uses, _ := h.all(s)
	return uses
}

// Demand returns the demand that the host of a container has measured, or zero.
func (h *UsageCache) Demand(c *cluster.Container) cluster.Demand {
	h.mu.Lock()
	defer h.mu.Unlock()
	use, _ := h.useOf(c)
	return use.Demand
}

// Pressure returns the last reported pressure stall information of host, or nil.
func (h *UsageCache) Pressure(host string) *api.Pressure {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.hosts[host].pressure
}

// all returns the use of each container and of each host.
func (h *UsageCache) all(s *state.State) (map[int]scheduler.Use, map[string]HostUse) {
	h.mu.Lock()
	defer h.mu.Unlock()
	hosts := map[string]HostUse{}
	for name, r := range h.hosts {
		hosts[name] = HostUse{Memory: r.memory, Disk: r.disk}
	}
	uses := map[int]scheduler.Use{}
	for id := range h.uses {
		c := s.Container(id)
		if c == nil {
			continue
		}
		use, known := h.useOf(c)
		if !known {
			continue
		}
		uses[id] = use
		owner := hosts[c.Host]
		owner.CPU += use.Mean
		owner.RecentCPU += use.Recent
		owner.Memory.Used += use.Memory
		owner.Disk.Used += use.Disk
		hosts[c.Host] = owner
		if op := s.ActiveMigration(id); op != nil && op.To != c.Host {
			target := hosts[op.To]
			target.Arriving += use.Memory
			hosts[op.To] = target
		}
	}
	for name, use := range hosts {
		use.Memory.Used = max(use.Memory.Used, 0)
		use.Disk.Used = max(use.Disk.Used, 0)
		hosts[name] = use
	}
	return uses, hosts
}
