package scheduler

import (
	"math"

	"github.com/vzcluster/vzcluster/cluster"
)

// Choose returns the best host for an item under its policy, or -1 if none fits. It ignores hosts for which skip
// returns true; skip may be nil.
func (m *Model) Choose(item int, skip func(host int) bool) int {
	it := &m.items[item]
	if m.placement(it.Rules) == cluster.Pack {
		return m.choosePack(it, skip)
	}
	used := m.best(it, skip, true)
	empty := m.best(it, skip, false)
	switch {
	case used.host < 0:
		return empty.host
	case empty.host >= 0 && m.better(empty, used):
		return empty.host
	}
	return used.host
}

func (m *Model) placement(r *cluster.Rules) cluster.Placement {
	switch {
	case r.Policy != "":
		return r.Policy
	case m.policy.Placement != "":
		return m.policy.Placement
	}
	return cluster.Spread
}

// scoredHost is a host that fits, with its score.
type scoredHost struct {
	host  int
	score float64
}

// better reports whether a is better than c. Rank breaks ties.
func (m *Model) better(a, c scoredHost) bool {
	switch {
	case c.host < 0 || a.score > c.score:
		return true
	case a.score < c.score:
		return false
	}
	return m.rank[a.host] < m.rank[c.host]
}

// best returns the best host among the used hosts, or among the empty ones.
func (m *Model) best(it *Item, skip func(int) bool, used bool) scoredHost {
	return m.bestAmong(it, m.placement(it.Rules), m.everyHost, skip, used)
}

// bestAmong is best for the given policy and hosts.
func (m *Model) bestAmong(it *Item, policy cluster.Placement, hosts []int, skip func(int) bool, used bool) scoredHost {
	best := scoredHost{host: -1}
	ok := m.eligibleHosts(it.Rules)
	need := &it.Need
	affinity := len(it.Rules.Affinities) > 0
	for _, h := range hosts {
		inUse := len(m.hostItems[h]) > 0
		if inUse != used || !m.free[h].Fits(*need) {
			continue
		}
		if !m.isCandidate(h, ok) || !m.classAllows(it, h) {
			continue
		}

		c := scoredHost{h, m.score(h, need, policy) - m.classPenalty(it, h)}
		if it.copies != nil {
			c.score += it.copies[h].preference
		}
		if affinity {
			c.score += m.affinityScore(it.Rules, h)
		}
		if !m.better(c, best) || !m.groupAllows(it.Rules, h) || !m.staysApart(it, h) {
			continue
		}
		if skip == nil || !skip(h) {
			best = c
		}
	}
	return best
}

// isCandidate reports whether a host is available and among the eligible ones, which come from eligibleHosts.
func (m *Model) isCandidate(host int, eligible []bool) bool {
	if m.unavailable[host] != "" {
		return false
	}
	return eligible == nil || eligible[host]
}

// score rates a host on which the container fits, from -1 to 1. Higher is better.
func (m *Model) score(h int, need *cluster.Resources, policy cluster.Placement) float64 {
	free := &m.free[h]
	if policy == cluster.Pack {
		return m.packScore(h, need)
	}
	p := &m.invCapacity[h]
	cpu := 1.0
	ram := 1.0
	disk := 1.0
	if p.cpu > 0 {
		cpu = float64(free.MilliCPU-need.MilliCPU) * p.cpu
	}
	if p.ram > 0 {
		ram = float64(free.RAM-need.RAM) * p.ram
	}
	if p.disk > 0 {
		disk = float64(free.Disk-need.Disk) * p.disk
	}
	if size := m.capacity[h].UsedRAM; size > 0 {
		ram = min(ram, float64(free.UsedRAM+m.headroom[h]-need.UsedRAM)/float64(size))
	}
	if size := m.capacity[h].UsedDisk; size > 0 {
		disk = min(disk, float64(free.UsedDisk-need.UsedDisk)/float64(size))
	}
	if need.Pools != "" {
		_, left := m.scarcestPool(h, need.Pools)
		disk = min(disk, left)
	}
	least := min(cpu, ram, disk)
	if policy == cluster.Balanced {
		return least*freeShareWeight - math.Abs(cpu-ram)
	}
	return float64(int(least*1000+0.5))/1000 - containerPenalty*float64(len(m.hostItems[h]))
}

// scarcestPool returns the storage pool of a host in which a need leaves the smallest share free, and that share.
func (m *Model) scarcestPool(h int, need cluster.PoolSpace) (scarcest string, share float64) {
	share = 1
	for pool, bytes := range need.All() {
		left := float64(m.free[h].Pools.In(pool)-bytes) / float64(max(m.capacity[h].Pools.In(pool), 1))
		if left < share {
			scarcest = pool
			share = left
		}
	}
	return scarcest, math.Round(share*1000) / 1000
}

// containerPenalty breaks ties in favor of the host with fewer containers.
const containerPenalty = 1e-9

// freeShareWeight weighs free capacity against even resource use under the balanced policy.
const freeShareWeight = 0.25

// affinityScore sums the weights of the affinities that a host satisfies.
func (m *Model) affinityScore(r *cluster.Rules, h int) float64 {
	sum := 0
	for _, a := range r.Affinities {
		holds := false
		if a.Key == cluster.GroupKey {
			for _, name := range a.Values {
				if g := m.groups[name]; g != nil && g.onHost[h].Count > 0 {
					holds = true
				}
			}
		} else {
			holds = a.Holds(m.hosts[h])
		}
		if holds {
			sum += a.Weight
		}
	}
	return float64(sum) * 2 / cluster.MaxWeight
}

// bestFit returns the host with the least free CPU and memory that fits the item, other than except, or -1.
func (m *Model) bestFit(it *Item, except int) int {
	return m.bestFitAmong(it, m.everyHost, except, false)
}

// bestFitAmong is bestFit for the given hosts. With usedOnly it ignores empty hosts.
func (m *Model) bestFitAmong(it *Item, hosts []int, except int, usedOnly bool) int {
	best := -1
	least := 0.0
	ok := m.eligibleHosts(it.Rules)
	for _, h := range hosts {
		ignored := usedOnly && len(m.hostItems[h]) == 0
		if h == except || ignored || !m.isCandidate(h, ok) {
			continue
		}
		if !m.free[h].Fits(it.Need) || !m.classAllows(it, h) {
			continue
		}

		left := float64(m.free[h].MilliCPU)*m.wasteTable.cpu/cpuCells + float64(m.free[h].RAM)*m.wasteTable.ram/ramCells
		left += m.classPenalty(it, h) - it.copies[h].preference
		winsTie := best >= 0 && left == least && m.rank[h] < m.rank[best]
		tighter := best < 0 || left < least || winsTie
		if tighter && m.groupAllows(it.Rules, h) && m.staysApart(it, h) {
			best = h
			least = left
		}
	}
	return best
}
