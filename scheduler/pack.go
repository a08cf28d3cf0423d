package scheduler

import (
	"cmp"
	"slices"
)

// packBudget limits the placements that one packing tries, so that planning takes milliseconds.
const packBudget = 2000

// pack places all items by best fit with backtracking. If it finds no packing within the budget, it returns false and
// leaves the model unchanged.
func (b *Model) pack(items []int, onto func(host int) bool) bool {
	budget := packBudget
	return b.packFrom(items, onto, &budget)
}

func (b *Model) packFrom(items []int, onto func(int) bool, budget *int) bool {
	if len(items) == 0 {
		return true
	}
	from := b.Host(items[0])
	if from >= 0 {
		b.Take(items[0])
	}
	for _, h := range b.packCandidates(items, onto) {
		if *budget--; *budget < 0 {
			break
		}
		b.Put(items[0], h)
		if b.packFrom(items[1:], onto, budget) {
			return true
		}
		b.Take(items[0])
	}
	if from >= 0 {
		b.Put(items[0], from)
	}
	return false
}

// packCandidates returns the hosts that fit the first item, tightest first. If no item has rules, it returns only one
// of several identical hosts.
func (b *Model) packCandidates(items []int, onto func(int) bool) []int {
	type candidate struct {
		host int
		left float64
	}
	item, it := items[0], &b.items[items[0]]
	plain := !slices.ContainsFunc(items, func(i int) bool { return !b.items[i].Rules.IsZero() })
	var cs []candidate
	for h := range b.hosts {
		if !onto(h) || !b.free[h].Fits(it.Need) || b.Check(item, h) != "" {
			continue
		}
		if plain && slices.ContainsFunc(cs, func(c candidate) bool { return b.free[c.host] == b.free[h] && b.capacity[c.host] == b.capacity[h] }) {
			continue
		}
		left, _ := freeShare(b.free[h].Sub(it.Need), b.capacity[h])
		cs = append(cs, candidate{h, left})
	}
	slices.SortFunc(cs, func(x, y candidate) int { return cmp.Or(cmp.Compare(x.left, y.left), b.byRank(x.host, y.host)) })
	out := make([]int, len(cs))
	for i, c := range cs {
		out[i] = c.host
	}
	return out
}
