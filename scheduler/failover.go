package scheduler

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/vzcluster/vzcluster/cluster"
)

// Loss describes the effect of a host failure.
type Loss struct {
	Host     string
	Protects int        // number of protected containers on it
	Unplaced []Unplaced // protected containers that would fit nowhere
}

// WhatIf returns where the protected containers of a host would go if it failed, and which would fit nowhere.
func WhatIf(snap Snapshot, host string) (Loss, []cluster.Move) {
	b, cs := snap.model()
	h := b.Find(host)
	if h < 0 {
		return Loss{Host: host}, nil
	}
	loss := Loss{Host: host}
	var moves []cluster.Move
	targets := b.failoverTargets(h)
	for _, i := range b.protectedOn(h) {
		loss.Protects++
		c := cs[i]
		if to, ok := targets[i]; ok {
			moves = append(moves, cluster.Move{Container: c.ID, Name: c.Name, From: host, To: b.Name(to), Why: host + " failed"})
			continue
		}
		loss.Unplaced = append(loss.Unplaced, Unplaced{c.ID, c.Name, "no host has capacity for it after placing the other containers of " + host})
	}
	return loss, moves
}

// Losses returns the host failures that the cluster could not survive.
func Losses(snap Snapshot) []Loss {
	var losses []Loss
	for _, v := range snap.sortedHosts() {
		if loss, _ := WhatIf(snap, v.Name); len(loss.Unplaced) > 0 {
			losses = append(losses, loss)
		}
	}
	return losses
}

// protectedOn lists the protected items of a host by priority, then largest first.
func (b *Model) protectedOn(host int) []int {
	var is []int
	for _, i := range b.hostItems[host] {
		if b.items[i].Rules.Protected() {
			is = append(is, int(i))
		}
	}
	slices.SortFunc(is, func(x, y int) int {
		p, q := &b.items[x], &b.items[y]
		return cmp.Or(cmp.Compare(q.Rules.Priority, p.Rules.Priority), cmp.Compare(b.size(q), b.size(p)), cmp.Compare(x, y))
	})
	return is
}

// size returns an item's dominant share of the largest host.
func (b *Model) size(it *Item) float64 {
	return max(float64(it.Need.MilliCPU)*b.wasteTable.cpu/cpuCells, float64(it.Need.RAM)*b.wasteTable.ram/ramCells)
}

// withoutHost calls do with a host and its items removed, so that they count in no group. do receives the protected
// items and may place them elsewhere. The model is restored afterwards.
func (b *Model) withoutHost(host int, do func(protected []int)) {
	protected, all := b.protectedOn(host), slices.Clone(b.hostItems[host])
	free, unavailable := b.free[host], b.unavailable[host]
	b.unavailable[host] = down
	for _, i := range all {
		b.Take(int(i))
	}
	do(protected)
	for _, i := range all {
		if b.Host(int(i)) >= 0 {
			b.Take(int(i))
		}
		b.Put(int(i), host)
	}
	b.free[host], b.unavailable[host] = free, unavailable
}

// failoverTargets finds new hosts for the protected items of a failed host.
func (b *Model) failoverTargets(host int) (targets map[int]int) {
	b.withoutHost(host, func(protected []int) { targets = b.placeBestFit(protected) })
	return targets
}

// placeBestFit places unplaced items by best fit and returns their hosts.
func (b *Model) placeBestFit(items []int) map[int]int {
	targets := make(map[int]int, len(items))
	for _, i := range items {
		if to := b.bestFit(&b.items[i], -1); to >= 0 {
			b.Put(i, to)
			targets[i] = to
		}
	}
	return targets
}

// bestFit returns the host with the least free CPU and memory that fits the item, or -1.
func (b *Model) bestFit(it *Item, skip int) int {
	best, least := -1, 0.0
	ok := b.eligibleHosts(it.Rules)
	for h := range b.free {
		if h == skip || b.unavailable[h] != "" || !b.free[h].Fits(it.Need) || ok != nil && !ok[h] || !b.groupAllows(it.Rules, h) {
			continue
		}
		left := float64(b.free[h].MilliCPU)*b.wasteTable.cpu/cpuCells + float64(b.free[h].RAM)*b.wasteTable.ram/ramCells
		if best < 0 || left < least || left == least && b.rank[h] < b.rank[best] {
			best, least = h, left
		}
	}
	return best
}

// Headroom is the number of additional containers of one shape that fit.
type Headroom struct {
	Now      int
	AfterAny int    // after the worst host failure and its failover
	Worst    string // the host of that failure
}

// maxHeadroom caps the count, because an empty shape always fits.
const maxHeadroom = 1_000_000

// Capacity counts how many more containers like the request fit, now and after any one host failure.
func Capacity(snap Snapshot, req Request) Headroom {
	b, _ := snap.model()
	headroom := Headroom{Now: b.fill(req)}
	headroom.AfterAny = headroom.Now
	for h := range b.hosts {
		if b.unavailable[h] != "" {
			continue
		}
		b, _ := snap.model()
		b.withoutHost(h, func(protected []int) {
			b.placeBestFit(protected)
			if n := b.fill(req); n < headroom.AfterAny || headroom.Worst == "" {
				headroom.AfterAny, headroom.Worst = min(n, headroom.AfterAny), b.Name(h)
			}
		})
	}
	return headroom
}

// fill adds containers until no more fit, and returns their number.
func (b *Model) fill(req Request) (n int) {
	for n < maxHeadroom {
		i := b.Add(Item{Need: req.Need, Rules: &req.Rules})
		h := b.bestFit(&b.items[i], -1)
		if h < 0 {
			return n
		}
		b.Put(i, h)
		n++
		if k := b.copiesThatFit(h, req); k > 1 && req.Rules.Group == "" {
			k = min(k, maxHeadroom-n)
			b.free[h] = b.free[h].Sub(scale(req.Need, int64(k)))
			n += k
		}
	}
	return n
}

// copiesThatFit returns how many more containers of a shape fit on one host.
func (b *Model) copiesThatFit(h int, req Request) int {
	n := int64(maxHeadroom)
	for _, part := range [][2]int64{
		{b.free[h].MilliCPU, req.Need.MilliCPU},
		{b.free[h].RAM, req.Need.RAM},
		{b.free[h].Disk, req.Need.Disk},
		{int64(b.free[h].Network), int64(req.Need.Network)},
		{b.free[h].Containers, req.Need.Containers},
		{b.free[h].Guaranteed, req.Need.Guaranteed},
	} {
		if part[1] > 0 {
			n = min(n, part[0]/part[1])
		}
	}
	return int(max(n, 0))
}

func scale(r cluster.Resources, n int64) cluster.Resources {
	return cluster.Resources{
		MilliCPU: r.MilliCPU * n, RAM: r.RAM * n, Disk: r.Disk * n,
		Network: r.Network * cluster.BitRate(n), Containers: r.Containers * n, Guaranteed: r.Guaranteed * n,
	}
}

func (l Loss) String() string {
	if len(l.Unplaced) == 0 {
		return fmt.Sprintf("the loss of %s would be survived: its %s fit elsewhere", l.Host, plural(l.Protects, "protected container"))
	}
	return fmt.Sprintf("after the loss of %s %s would fit nowhere: %s", l.Host, plural(len(l.Unplaced), "container"), describeUnplaced(l.Unplaced))
}
