package placement

import (
	"maps"
	"sync"

	"github.com/vzcluster/vzcluster/agent/peer"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/cluster/state"
)

// KernelCache holds the kernel features that hosts lack and that containers use. Only the leader uses it.
type KernelCache struct {
	mu    sync.Mutex
	lacks map[string]cluster.KernelFeatures
	needs map[int]cluster.KernelFeatures
}

// Record stores a host's report. It ignores containers that the host does not own. A container keeps its entry through
// a migration or a wake, until its host has checked it again.
func (k *KernelCache) Record(s *state.State, host string, r peer.KernelReport) {
	k.mu.Lock()
	defer k.mu.Unlock()
	if k.lacks == nil {
		k.lacks = map[string]cluster.KernelFeatures{}
		k.needs = map[int]cluster.KernelFeatures{}
	}
	k.lacks[host] = r.Lacks
	for id, needs := range r.Needs {
		if c := s.Container(id); c != nil && c.Host == host {
			k.needs[id] = needs
		}
	}
	if len(k.needs) > s.Count() {
		maps.DeleteFunc(k.needs, func(id int, _ cluster.KernelFeatures) bool { return s.Container(id) == nil })
	}
}

// Lacks returns what a host has last reported.
func (k *KernelCache) Lacks(host string) cluster.KernelFeatures {
	k.mu.Lock()
	defer k.mu.Unlock()
	return k.lacks[host]
}

func (k *KernelCache) allNeeds() map[int]cluster.KernelFeatures {
	k.mu.Lock()
	defer k.mu.Unlock()
	return maps.Clone(k.needs)
}
