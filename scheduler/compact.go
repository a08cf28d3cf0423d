package scheduler

import (
	"cmp"
	"slices"
)

// Step is one move in a Model.
type Step struct{ Item, From, To int }

// Compaction holds the limits for Compact.
type Compaction struct {
	Keep     func(host int) bool // hosts that must not be emptied; nil: none
	MaxHosts int                 // maximum number of hosts to empty; 0: no limit
	MaxMoves int                 // 0: no limit
	// Safe reports whether the model's current state is acceptable; nil accepts all. If it is set, no container is
	// displaced for another, so a safe final state implies safe intermediate states.
	Safe func() bool
}

func (c Compaction) safe() bool { return c.Safe == nil || c.Safe() }

// Compact empties hosts, applies the moves to the model, and returns them in a feasible order. It first finds the
// fewest hosts that can hold everything, so that each container moves once. It then empties single hosts by displacing
// other containers.
func (b *Model) Compact(c Compaction) []Step {
	if c.Keep == nil {
		c.Keep = func(int) bool { return false }
	}
	steps, freed := b.fewestHosts(c)
	more := c
	if c.MaxHosts > 0 {
		more.MaxHosts = c.MaxHosts - freed
	}
	if c.MaxMoves > 0 {
		more.MaxMoves = c.MaxMoves - len(steps)
	}
	if c.MaxHosts > 0 && more.MaxHosts <= 0 || c.MaxMoves > 0 && more.MaxMoves <= 0 {
		return steps
	}
	return append(steps, b.emptySingleHosts(more, len(steps))...)
}

// mustStayInUse reports whether a host cannot be emptied.
func (b *Model) mustStayInUse(h int) bool {
	return b.unavailable[h] == down || slices.ContainsFunc(b.hostItems[h], func(i int32) bool { return b.items[i].fixed })
}

// load returns the reserved share of a host's scarcest resource.
func (b *Model) load(h int) float64 {
	free, _ := freeShare(b.free[h], b.capacity[h])
	return 1 - free
}

// fewestHosts binary-searches for the smallest number of the fullest hosts that hold everything.
func (b *Model) fewestHosts(c Compaction) (steps []Step, freed int) {
	var order []int
	stay := 0
	for h := range b.hosts {
		if len(b.hostItems[h]) > 0 {
			order = append(order, h)
		}
	}
	kept := func(h int) bool { return c.Keep(h) || b.mustStayInUse(h) }
	slices.SortFunc(order, func(x, y int) int { // the last ones are emptied first
		if kx, ky := kept(x), kept(y); kx != ky {
			if kx {
				return -1
			}
			return 1
		}
		return cmp.Or(cmp.Compare(b.load(y), b.load(x)), b.byRank(x, y))
	})
	for _, h := range order {
		if kept(h) {
			stay++
		}
	}
	least, limit := stay, len(order)
	if c.MaxHosts > 0 {
		least = max(least, limit-c.MaxHosts)
	}
	for least < limit {
		n := (least + limit) / 2
		moves, ok := b.moveAll(order[:n], order[n:], c.MaxMoves)
		if ok && c.safe() {
			limit, steps = n, moves
		} else {
			least = n + 1
		}
		b.Undo(moves)
	}
	b.Redo(steps)
	return steps, len(order) - limit
}

// moveAll moves all items from the leave hosts to the stay hosts by best fit, largest first. It leaves the model
// unchanged if they do not fit or need more than limit moves.
func (b *Model) moveAll(stay, leave []int, limit int) ([]Step, bool) {
	var items []int
	for _, h := range leave {
		for _, i := range b.hostItems[h] {
			items = append(items, int(i))
		}
	}
	if limit > 0 && len(items) > limit {
		return nil, false
	}
	slices.SortFunc(items, func(x, y int) int {
		return cmp.Or(cmp.Compare(b.size(&b.items[y]), b.size(&b.items[x])), cmp.Compare(x, y))
	})
	var steps []Step
	for _, i := range items {
		from := b.Host(i)
		b.Take(i)
		to := b.tightestOf(&b.items[i], stay)
		if to < 0 {
			b.Put(i, from)
			b.Undo(steps)
			return nil, false
		}
		b.Put(i, to)
		steps = append(steps, Step{i, from, to})
	}
	return steps, true
}

// tightestOf is tightest among some hosts.
func (b *Model) tightestOf(it *Item, hosts []int) int {
	best, least := -1, 0.0
	ok := b.eligibleHosts(it.Rules)
	for _, h := range hosts {
		if b.unavailable[h] != "" || !b.free[h].Fits(it.Need) || ok != nil && !ok[h] {
			continue
		}
		left := float64(b.free[h].MilliCPU)*b.wasteTable.cpu/cpuCells + float64(b.free[h].RAM)*b.wasteTable.ram/ramCells
		if (best < 0 || left < least || left == least && b.rank[h] < b.rank[best]) && b.groupAllows(it.Rules, h) {
			best, least = h, left
		}
	}
	return best
}

// Undo reverts steps.
func (b *Model) Undo(steps []Step) {
	for _, s := range slices.Backward(steps) {
		b.unassign(s.Item)
		b.assign(s.Item, s.From)
	}
}

// Redo applies reverted steps again.
func (b *Model) Redo(steps []Step) {
	for _, s := range steps {
		b.unassign(s.Item)
		b.assign(s.Item, s.To)
	}
}

// displacePercent limits displaced containers, as a percentage of those that leave emptied hosts.
const displacePercent = 5

// emptySingleHosts empties one host at a time and displaces containers where that helps. It picks the host that leaves
// free capacity least fragmented, so that more hosts can follow.
func (b *Model) emptySingleHosts(c Compaction, before int) (steps []Step) {
	freed, moved, tries, unsafe := 0, before, 0, 0
	for tries < maxHostTries && unsafe < maxUnsafe && (c.MaxHosts == 0 || freed < c.MaxHosts) {
		var best []Step
		bestScore, found := -1.0, 0
		for _, h := range b.lightestFirst(c) {
			if tries++; tries > maxHostTries || found >= maxAlternatives || unsafe >= maxUnsafe {
				break
			}
			if !b.largestFitsElsewhere(h) {
				continue
			}
			n := len(b.hostItems[h])
			limit := n + max((moved+n)*displacePercent/100-(len(steps)+before-moved), 0)
			if c.MaxMoves > 0 {
				limit = min(limit, c.MaxMoves-len(steps))
			}
			if c.Safe != nil {
				limit = min(limit, n)
			}
			for _, to := range []func(*Item, int) int{b.bestOther, b.bestFitOther} {
				more := b.emptyHost(h, limit, to)
				if more == nil {
					continue
				}
				found++
				if score := b.contiguity(); score > bestScore {
					if c.safe() {
						best, bestScore = more, score
					} else {
						unsafe++
					}
				}
				b.Undo(more)
			}
		}
		if best == nil {
			return steps
		}
		b.Redo(best)
		moved += len(best) // the loop below subtracts displaced containers
		for _, s := range best {
			if s.From != best[len(best)-1].From {
				moved--
			}
		}
		steps, freed = append(steps, best...), freed+1
	}
	return steps
}

// Limits on the hosts tried, the alternatives compared per round, and the alternatives rejected as unsafe.
const (
	maxHostTries    = 5000
	maxAlternatives = 100
	maxUnsafe       = 50
)

// lightestFirst lists the hosts in use that may be emptied.
func (b *Model) lightestFirst(c Compaction) (order []int) {
	for h := range b.hosts {
		if len(b.hostItems[h]) > 0 && !c.Keep(h) && !b.mustStayInUse(h) {
			order = append(order, h)
		}
	}
	slices.SortFunc(order, func(x, y int) int { return cmp.Or(cmp.Compare(b.load(x), b.load(y)), b.byRank(x, y)) })
	return order
}

// largestFitsElsewhere is a quick check that a host's largest item fits on another used host.
func (b *Model) largestFitsElsewhere(host int) bool {
	biggest := b.hostItems[host][0]
	for _, i := range b.hostItems[host] {
		if b.size(&b.items[i]) > b.size(&b.items[biggest]) {
			biggest = i
		}
	}
	need := &b.items[biggest].Need
	for h := range b.free {
		if h != host && len(b.hostItems[h]) > 0 && b.free[h].Fits(*need) {
			return true
		}
	}
	return false
}

// contiguity returns the sum of squares of the free capacity of used hosts. Higher is less fragmented.
func (b *Model) contiguity() (sum float64) {
	for h := range b.hosts {
		if len(b.hostItems[h]) > 0 {
			free := min(float64(b.free[h].MilliCPU)*b.wasteTable.cpu/cpuCells, float64(b.free[h].RAM)*b.wasteTable.ram/ramCells)
			sum += free * free
		}
	}
	return sum
}

// bestOther returns the best used host for an item, other than host.
func (b *Model) bestOther(it *Item, host int) int {
	return b.best(it, func(h int) bool { return h == host }, true).host
}

// bestFitOther is bestFit among the used hosts other than host.
func (b *Model) bestFitOther(it *Item, host int) int {
	best, least := -1, 0.0
	ok := b.eligibleHosts(it.Rules)
	for h := range b.free {
		if h == host || len(b.hostItems[h]) == 0 || b.unavailable[h] != "" || !b.free[h].Fits(it.Need) || ok != nil && !ok[h] || !b.groupAllows(it.Rules, h) {
			continue
		}
		left := float64(b.free[h].MilliCPU)*b.wasteTable.cpu/cpuCells + float64(b.free[h].RAM)*b.wasteTable.ram/ramCells
		if best < 0 || left < least || left == least && b.rank[h] < b.rank[best] {
			best, least = h, left
		}
	}
	return best
}

// Empty moves all items of a host to other used hosts in at most limit moves. If that fails, it returns nil and leaves
// the model unchanged.
func (b *Model) Empty(host, limit int) (steps []Step) { return b.emptyHost(host, limit, b.bestOther) }

func (b *Model) emptyHost(host, limit int, choose func(it *Item, except int) int) (steps []Step) {
	if len(b.hostItems[host]) > limit || b.mustStayInUse(host) {
		return nil
	}
	items := slices.Clone(b.hostItems[host])
	slices.SortFunc(items, func(x, y int32) int {
		return cmp.Or(cmp.Compare(b.size(&b.items[y]), b.size(&b.items[x])), cmp.Compare(x, y))
	})
	displace := limit - len(items)
	steps = []Step{}
	for _, i := range items {
		it := &b.items[i]
		b.Take(int(i))
		to := choose(it, host)
		if to < 0 && displace > 0 {
			if s, ok := b.displace(it, host); ok {
				steps, to, displace = append(steps, s), s.From, displace-1
			}
		}
		if to < 0 {
			b.Put(int(i), host)
			b.Undo(steps)
			return nil
		}
		b.Put(int(i), to)
		steps = append(steps, Step{int(i), host, to})
	}
	return steps
}

// displace moves one smaller item away, so that the unplaced item fits on that item's host.
func (b *Model) displace(it *Item, skip int) (Step, bool) {
	ok := b.eligibleHosts(it.Rules)
	for h := range b.hosts {
		if h == skip || len(b.hostItems[h]) == 0 || b.unavailable[h] != "" || ok != nil && !ok[h] || !b.groupAllows(it.Rules, h) {
			continue
		}
		for _, j := range b.hostItems[h] {
			other := &b.items[j]
			if other.fixed || b.size(other) >= b.size(it) || !b.free[h].Add(other.Need).Fits(it.Need) {
				continue
			}
			b.Take(int(j))
			to := b.best(other, func(x int) bool { return x == h || x == skip }, true).host
			if to >= 0 && b.groupAllows(it.Rules, h) {
				b.Put(int(j), to)
				return Step{int(j), h, to}, true
			}
			b.Put(int(j), h)
		}
	}
	return Step{}, false
}
