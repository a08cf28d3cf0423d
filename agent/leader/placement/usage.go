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
	mu       sync.Mutex
	uses     map[int]cachedUsage
	pressure map[string]*api.Pressure
	purged   time.Time
	sums     map[string]int64 // cached result of CPUByHost
	summed   time.Time
}

// Record stores a host's report. It ignores containers that the host does not own.
func (h *UsageCache) Record(s *state.State, host string, r peer.UsageReport, now time.Time) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.uses == nil {
		h.uses = map[int]cachedUsage{}
		h.pressure = map[string]*api.Pressure{}
	}
	for id, use := range r.Uses {
		if c := s.Container(id); c != nil && c.Host == host {
			h.uses[id] = cachedUsage{use, now}
		}
	}
	h.pressure[host] = r.Pressure
	h.summed = time.Time{}
	if now.Sub(h.purged) > time.Minute {
		maps.DeleteFunc(h.uses, func(_ int, use cachedUsage) bool { return now.Sub(use.at) > usageTTL })
		h.purged = now
	}
}

// CPUByHost returns the total CPU usage of each host's containers in thousandths of a core. The result is cached for a
// second, so that a placement need not visit every container.
func (h *UsageCache) CPUByHost(s *state.State) map[string]int64 {
	h.mu.Lock()
	sums := h.sums
	fresh := time.Since(h.summed) < time.Second
	h.mu.Unlock()
	if fresh {
		return sums
	}
	sums = map[string]int64{}
	h.each(s, func(c *cluster.Container, use scheduler.Use) { sums[c.Host] += use.Mean })
	h.mu.Lock()
	h.sums = sums
	h.summed = time.Now()
	h.mu.Unlock()
	return sums
}

// Pressure returns the last reported pressure stall information of host, or nil.
func (h *UsageCache) Pressure(host string) *api.Pressure {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.pressure[host]
}

type cachedUsage struct {
	scheduler.Use
	at time.Time
}

// each calls do for every running container with known usage.
func (h *UsageCache) each(s *state.State, do func(c *cluster.Container, use scheduler.Use)) {
	h.mu.Lock()
	defer h.mu.Unlock()
	for id, use := range h.uses {
		if c := s.Container(id); c != nil && c.State == cluster.Running {
			do(c, use.Use)
		}
	}
}
