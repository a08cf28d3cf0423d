package scheduler

import (
	"cmp"
	"slices"
)

// exactHosts is the largest number of hosts for which subsets are tried. Larger clusters use a heuristic.
const exactHosts = 10

// exactWork limits the placements that one search of subsets tries, so that it takes tens of milliseconds.
const exactWork = 25_000

// subset is a set of hosts that are to be empty.
type subset struct {
	hosts, others []int
	saved         int64   // cost of the hosts that it frees, minus that of the empty hosts outside it
	price         float64 // of the migrations at best
	memory        int64   // bytes to migrate
	moves         int
}

// bestSubset empties the set of freeable hosts that saves the most, and then is cheapest to empty. It first packs
// every set greedily, and then backtracks on the better ones, so that hard sets cannot use up the work before an easy
// one is found. It applies the steps to the model. It returns false if the work did not suffice for the greedy pass.
func bestSubset(m *Model, c compaction) (best []Step, ok bool) {
	sets := subsets(m, c)
	deadline := m.work + exactWork
	for _, backtracks := range []int{0, packBacktracks / 20, packBacktracks} {
		for k, set := range sets {
			if m.work > deadline {
				break
			}
			ok = ok || k == len(sets)-1
			if steps := set.empty(m, c, backtracks); steps != nil {
				best = steps
				sets = sets[:k]
				ok = true
				break
			}
		}
	}
	m.Redo(best)
	return best, ok || len(sets) == 0
}

// subsets lists the sets that save something, respect the limits and leave enough capacity, best first.
func subsets(m *Model, c compaction) (sets []subset) {
	freeable := slices.DeleteFunc(slices.Clone(m.everyHost), func(h int) bool { return c.keep[h] })
	prices := make([]float64, len(m.hosts))
	for _, h := range freeable {
		prices[h] = m.priceToEmpty(h)
	}
	for bits := 1; bits < 1<<len(freeable); bits++ {
		var set subset
		freed := 0
		for i, h := range freeable {
			in := bits&(1<<i) != 0
			n := len(m.hostItems[h])
			switch {
			case in && n > 0:
				set.hosts = append(set.hosts, h)
				set.saved += m.cost.of[h]
				set.moves += n
				set.price += prices[h]
				freed++
			case in:
				set.hosts = append(set.hosts, h)
			case n == 0:
				set.saved -= m.cost.of[h]
			}
		}
		if set.saved <= 0 || freed > c.hosts || set.moves > c.moves {
			continue
		}
		set.others = slices.DeleteFunc(slices.Clone(m.everyHost),
			func(h int) bool { return slices.Contains(set.hosts, h) })
		if need := m.needOn(set.hosts); m.couldHold(set.others, need) {
			set.memory = need.RAM
			sets = append(sets, set)
		}
	}
	slices.SortFunc(sets, func(a, b subset) int {
		return cmp.Or(cmp.Compare(b.saved, a.saved), cmp.Compare(a.price, b.price), cmp.Compare(a.memory, b.memory),
			cmp.Compare(a.moves, b.moves), slices.Compare(a.hosts, b.hosts))
	})
	return sets
}

// empty returns steps that empty the set, each feasible and survivable, or nil. It leaves the model unchanged.
func (set subset) empty(m *Model, c compaction, backtracks int) []Step {
	var steps []Step
	for _, h := range set.hosts {
		for _, i := range m.hostItems[h] {
			steps = append(steps, Step{Item: int(i), From: h})
		}
	}
	slices.SortFunc(steps, func(x, y Step) int { return m.bySize(x.Item, y.Item) })
	items := make([]int, len(steps))
	for k, s := range steps {
		items[k] = s.Item
	}
	if !packOnto(m, items, set.others, backtracks) {
		return nil
	}
	for k := range steps {
		steps[k].To = m.Host(items[k])
	}
	acceptable := c.pays(m, set.saved, steps) && c.safe()
	m.Undo(steps)
	if !acceptable {
		return nil
	}
	m.trackSurvival()
	defer func() { m.survival = nil }()
	if ordered, ok := hostByHost(m, steps); ok {
		return ordered
	}
	return nil
}
