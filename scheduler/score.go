package scheduler

import (
	"math"

	"github.com/vzcluster/vzcluster/cluster"
)

// Choose returns the best host for an item under its policy, or -1 if none fits. It ignores hosts for which skip
// returns true; skip may be nil.
func (b *Model) Choose(item int, skip func(host int) bool) int {
	it := &b.items[item]
	if b.placement(it.Rules) == cluster.Pack {
		return b.choosePack(it, skip)
	}
	used, empty := b.best(it, skip, true), b.best(it, skip, false)
	switch {
	case used.host < 0:
		return empty.host
	case empty.host >= 0 && b.better(empty, used):
		return empty.host
	}
	return used.host
}

// choosePack returns the used host with the least added waste. It returns an empty host if no used host fits or the
// waste exceeds wasteTolerance.
func (b *Model) choosePack(it *Item, skip func(int) bool) int {
	used := b.best(it, skip, true)
	if used.host >= 0 && -used.score <= b.wasteTolerance() {
		return used.host
	}
	empty := b.best(it, skip, false)
	switch {
	case used.host < 0:
		return empty.host
	case empty.host >= 0 && empty.score-used.score > b.wasteTolerance():
		return empty.host
	}
	return used.host
}

// wasteTolerance returns the waste above which an empty host is preferred. It grows with the usable capacity beyond a
// target. The target is higher while few shapes are known, because early bad placements may last long.
func (b *Model) wasteTolerance() float64 {
	used := float64(max(b.used, 1))
	target := usableTarget*used/1000 + earlyUsableTarget*float64(len(b.hosts))*math.Exp(-float64(b.wasteTable.count)/warmupCount)
	return max(baseTolerance*math.Exp(b.usable-target), smallCluster/used)
}

func (b *Model) placement(r *cluster.Rules) cluster.Placement {
	switch {
	case r.Policy != "":
		return r.Policy
	case b.policy.Placement != "":
		return b.policy.Placement
	}
	return cluster.Spread
}

// scoredHost is a host that fits, with its score.
type scoredHost struct {
	host  int
	score float64
}

// better reports whether a is better than c. Rank breaks ties.
func (b *Model) better(a, c scoredHost) bool {
	switch {
	case c.host < 0 || a.score > c.score:
		return true
	case a.score < c.score:
		return false
	}
	return b.rank[a.host] < b.rank[c.host]
}

// best returns the best host among the used hosts, or among the empty ones.
func (b *Model) best(it *Item, skip func(int) bool, used bool) scoredHost {
	best := scoredHost{host: -1}
	ok, policy, need := b.eligibleHosts(it.Rules), b.placement(it.Rules), &it.Need
	affinity := len(it.Rules.Affinities) > 0
	for h := range b.free {
		if len(b.hostItems[h]) > 0 != used || !b.free[h].Fits(*need) || b.unavailable[h] != "" || ok != nil && !ok[h] {
			continue
		}
		c := scoredHost{h, b.score(h, need, policy)}
		if affinity {
			c.score += b.affinityScore(it.Rules, h)
		}
		if b.better(c, best) && b.groupAllows(it.Rules, h) && (skip == nil || !skip(h)) {
			best = c
		}
	}
	return best
}

// score rates a host on which the container fits, from -1 to 1. Higher is better.
func (b *Model) score(h int, need *cluster.Resources, policy cluster.Placement) float64 {
	free := &b.free[h]
	if policy == cluster.Pack {
		left := free.Sub(*need)
		return b.waste[h] - b.wasteTable.waste(&left)
	}
	p := &b.invCapacity[h]
	cpu, ram, disk := 1.0, 1.0, 1.0
	if p.cpu > 0 {
		cpu = float64(free.MilliCPU-need.MilliCPU) * p.cpu
	}
	if p.ram > 0 {
		ram = float64(free.RAM-need.RAM) * p.ram
	}
	if p.disk > 0 {
		disk = float64(free.Disk-need.Disk) * p.disk
	}
	least := min(cpu, ram, disk)
	if policy == cluster.Balanced {
		return least*freeShareWeight - math.Abs(cpu-ram)
	}
	return float64(int(least*1000+0.5))/1000 - containerPenalty*float64(len(b.hostItems[h]))
}

// containerPenalty breaks ties in favor of the host with fewer containers.
const containerPenalty = 1e-9

// freeShareWeight weighs free capacity against even resource use under the balanced policy.
const freeShareWeight = 0.25

// affinityScore sums the weights of the affinities that a host satisfies.
func (b *Model) affinityScore(r *cluster.Rules, h int) float64 {
	sum := 0
	for _, a := range r.Affinities {
		holds := false
		if a.Key == cluster.GroupKey {
			for _, name := range a.Values {
				g := b.groups[name]
				holds = holds || g != nil && g.onHost[h].Count > 0
			}
		} else {
			holds = a.Holds(b.hosts[h])
		}
		if holds {
			sum += a.Weight
		}
	}
	return float64(sum) * 2 / cluster.MaxWeight
}
