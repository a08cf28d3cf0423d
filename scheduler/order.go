package scheduler

import (
	"cmp"
	"slices"
)

// orderSteps orders and applies moves so that each fits once the earlier ones have finished. A migrating container
// reserves capacity on both hosts. Each item may have one move, and From must be its current host. Cycles are broken by
// a detour through a third host, which adds a step. Moves that fit in no order are returned as stuck.
func orderSteps(m *Model, pending []Step) (steps, stuck []Step) {
	staying := map[int]bool{} // items whose detour did not help
	for {
		steps, stuck := tryOrder(m, pending, staying)
		stranded := slices.IndexFunc(stuck, func(s Step) bool { return m.Host(s.Item) != s.From })
		if stranded < 0 {
			return steps, stuck
		}
		m.Undo(steps)
		staying[stuck[stranded].Item] = true
	}
}

func tryOrder(m *Model, pending []Step, staying map[int]bool) (steps, left []Step) {
	left = slices.Clone(pending)
	detoured := map[int]bool{}
	for len(left) > 0 {
		n := len(left)
		left = slices.DeleteFunc(left, func(w Step) bool {
			from := m.Host(w.Item)
			if !m.tryMove(w.Item, w.To) {
				return false
			}
			steps = append(steps, Step{w.Item, from, w.To})
			return true
		})
		if len(left) < n {
			continue
		}
		detour, ok := detour(m, left, func(item int) bool { return detoured[item] || staying[item] })
		if !ok {
			break
		}
		detoured[detour.Item] = true
		steps = append(steps, detour)
	}
	return steps, left
}

// tryMove moves an item if the target admits it and no host loss becomes harder to survive.
func (m *Model) tryMove(item, to int) bool {
	from := m.Host(item)
	m.unassign(item)
	if m.Check(item, to) == "" && m.survivalBlocker(item, to) == "" {
		m.assign(item, to)
		return true
	}
	m.assign(item, from)
	return false
}

// detour moves the smallest item that blocks another move to a temporary host, preferably one that is not a target.
func detour(m *Model, left []Step, exclude func(item int) bool) (Step, bool) {
	order := slices.Clone(left)
	slices.SortStableFunc(order,
		func(x, y Step) int { return cmp.Compare(m.size(&m.items[x.Item]), m.size(&m.items[y.Item])) })
	requested := map[int]bool{}
	for _, w := range left {
		requested[w.To] = true
	}
	for _, helps := range []bool{true, false} { // one detour may not be enough
		for _, w := range order {
			if exclude(w.Item) {
				continue
			}
			if helps && !unblocks(m, w, left) {
				continue
			}
			from := m.Host(w.Item)
			for _, h := range detourHosts(m, w.Item, requested) {
				if h != from && m.tryMove(w.Item, h) {
					return Step{w.Item, from, h}, true
				}
			}
		}
	}
	return Step{}, false
}

// unblocks reports whether removing w's item makes another move possible.
func unblocks(m *Model, w Step, left []Step) (yes bool) {
	from := m.Host(w.Item)
	m.unassign(w.Item)
	defer m.assign(w.Item, from)
	for _, o := range left {
		if o.Item == w.Item || o.To != from {
			continue
		}
		at := m.Host(o.Item)
		m.unassign(o.Item)
		yes = m.Check(o.Item, o.To) == ""
		m.assign(o.Item, at)
		if yes {
			return true
		}
	}
	return false
}

// detourHosts lists the hosts that fit an item: non-targets first, then by load.
func detourHosts(m *Model, item int, requested map[int]bool) []int {
	var hosts []int
	need := m.items[item].Need
	for h := range m.hosts {
		if m.unavailable[h] == "" && m.free[h].Fits(need) && !m.leavesClass(&m.items[item], h) {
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
		return cmp.Or(cmp.Compare(later(x), later(y)), cmp.Compare(m.load(x), m.load(y)), m.byRank(x, y))
	})
	return hosts
}
