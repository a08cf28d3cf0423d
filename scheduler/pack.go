package scheduler

import (
	"cmp"
	"slices"
)

// packBudget limits the placements that one packing tries, so that planning takes milliseconds.
const packBudget = 2000

// pack places all items by best fit with backtracking. If it finds no packing within the budget, it returns false and
// leaves the model unchanged.
func pack(m *Model, items []int, onto func(host int) bool) bool {
	budget := packBudget
	return packFrom(m, items, onto, &budget)
}

func packFrom(m *Model, items []int, onto func(int) bool, budget *int) bool {
	if len(items) == 0 {
		return true
	}
	from := m.Host(items[0])
	if from >= 0 {
		m.Take(items[0])
	}
	for _, h := range packCandidates(m, items, onto) {
		if *budget--; *budget < 0 {
			break
		}
		m.Put(items[0], h)
		if packFrom(m, items[1:], onto, budget) {
			return true
		}
		m.Take(items[0])
	}
	if from >= 0 {
		m.Put(items[0], from)
	}
	return false
}

// packCandidates returns the hosts that fit the first item, tightest first. If no item has rules, it returns only one
// of several identical hosts.
func packCandidates(m *Model, items []int, onto func(int) bool) []int {
	type candidate struct {
		host int
		left float64
	}
	item, it := items[0], &m.items[items[0]]
	plain := !slices.ContainsFunc(items, func(i int) bool { return !m.items[i].Rules.IsZero() || m.items[i].ha })
	var cs []candidate
	for h := range m.hosts {
		if !onto(h) || !m.free[h].Fits(it.Need) || m.Check(item, h) != "" {
			continue
		}
		if plain && slices.ContainsFunc(cs, func(c candidate) bool { return m.free[c.host] == m.free[h] && m.capacity[c.host] == m.capacity[h] }) {
			continue
		}
		left, _ := freeShare(m.free[h].Sub(it.Need), m.capacity[h])
		cs = append(cs, candidate{h, left})
	}
	slices.SortFunc(cs, func(x, y candidate) int { return cmp.Or(cmp.Compare(x.left, y.left), m.byRank(x.host, y.host)) })
	out := make([]int, len(cs))
	for i, c := range cs {
		out[i] = c.host
	}
	return out
}
