package scheduler

import (
	"cmp"
	"slices"
)

// orderSteps orders and applies moves so that each fits once the earlier ones have finished. A migrating container
// reserves capacity on both hosts. Each item may have one move, and From must be its current host. Cycles are broken by
// a detour through a third host, which adds a step. Moves that fit in no order are returned as stuck.
func (b *Model) Route(pending []Step) (steps, stuck []Step) {
	staying := map[int]bool{} // items whose detour did not help
	for {
		steps, stuck := b.tryOrder(pending, staying)
		stranded := slices.IndexFunc(stuck, func(s Step) bool { return b.Host(s.Item) != s.From })
		if stranded < 0 {
			return steps, stuck
		}
		b.Undo(steps)
		staying[stuck[stranded].Item] = true
	}
}

func (b *Model) tryOrder(pending []Step, staying map[int]bool) (steps, left []Step) {
	left = slices.Clone(pending)
	detoured := map[int]bool{}
	for len(left) > 0 {
		n := len(left)
		left = slices.DeleteFunc(left, func(w Step) bool {
			from := b.Host(w.Item)
			if !b.tryMove(w.Item, w.To) {
				return false
			}
			steps = append(steps, Step{w.Item, from, w.To})
			return true
		})
		if len(left) < n {
			continue
		}
		detour, ok := b.detour(left, func(item int) bool { return detoured[item] || staying[item] })
		if !ok {
			break
		}
		detoured[detour.Item] = true
		steps = append(steps, detour)
	}
	return steps, left
}

// tryMove moves an item if the target admits it and no host loss becomes harder to survive.
func (b *Model) tryMove(item, to int) bool {
	from := b.Host(item)
	b.unassign(item)
	if b.Check(item, to) == "" && b.survivalBlocker(item, to) == "" {
		b.assign(item, to)
		return true
	}
	b.assign(item, from)
	return false
}

// detour moves the smallest item that blocks another move to a temporary host, preferably one that is not a target.
func (b *Model) detour(left []Step, exclude func(item int) bool) (Step, bool) {
	order := slices.Clone(left)
	slices.SortStableFunc(order, func(x, y Step) int { return cmp.Compare(b.size(&b.items[x.Item]), b.size(&b.items[y.Item])) })
	requested := map[int]bool{}
	for _, w := range left {
		requested[w.To] = true
	}
	for _, helps := range []bool{true, false} { // one detour may not be enough
		for _, w := range order {
			if exclude(w.Item) || helps && !b.unblocks(w, left) {
				continue
			}
			from := b.Host(w.Item)
			for _, h := range b.detourHosts(w.Item, requested) {
				if h != from && b.tryMove(w.Item, h) {
					return Step{w.Item, from, h}, true
				}
			}
		}
	}
	return Step{}, false
}

// unblocks reports whether removing w's item makes another move possible.
func (b *Model) unblocks(w Step, left []Step) (yes bool) {
	from := b.Host(w.Item)
	b.unassign(w.Item)
	defer b.assign(w.Item, from)
	for _, o := range left {
		if o.Item == w.Item || o.To != from {
			continue
		}
		at := b.Host(o.Item)
		b.unassign(o.Item)
		yes = b.Check(o.Item, o.To) == ""
		b.assign(o.Item, at)
		if yes {
			return true
		}
	}
	return false
}

// detourHosts lists the hosts that fit an item: non-targets first, then by load.
func (b *Model) detourHosts(item int, requested map[int]bool) []int {
	var hosts []int
	need := b.items[item].Need
	for h := range b.hosts {
		if b.unavailable[h] == "" && b.free[h].Fits(need) {
			hosts = append(hosts, h)
		}
	}
	later := func(h int) int {
		if requested[h] {
			return 1
		}
		return 0
	}
	slices.SortFunc(hosts, func(x, y int) int {
		return cmp.Or(cmp.Compare(later(x), later(y)), cmp.Compare(b.load(x), b.load(y)), b.byRank(x, y))
	})
	return hosts
}
