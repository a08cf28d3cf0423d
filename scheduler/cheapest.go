package scheduler

import (
	"cmp"
	"math"
	"slices"

	"github.com/vzcluster/vzcluster/cluster"
)

// cheapestHosts chooses the hosts that stay in use, and moves the containers of all others there, each once. It ranks
// the hosts in two ways and keeps the cheaper result: by the work that they do now, which needs the fewest moves, and
// by the work that they could do, which also considers empty hosts.
func cheapestHosts(m *Model, c compaction) []Step {
	s := hostSearch{model: m, limits: c, before: m.cost.inUse, cost: m.cost.inUse}
	var used, all []int
	class := make([]float64, len(m.hosts))
	work := make([]float64, len(m.hosts))
	for h := range m.hosts {
		if len(m.hostItems[h]) > 0 {
			used = append(used, h)
		} else if m.unavailable[h] != "" {
			continue
		}
		all = append(all, h)
		if m.unavailable[h] == "" { // a cordoned host receives nothing, so it ranks last
			efficiency := m.efficiency(h, &m.demand)
			class[h] = math.Round(math.Log(efficiency) / math.Log(similarEfficiency))
			work[h] = m.load(h) * efficiency
		} else {
			class[h] = math.Inf(-1)
		}
	}
	byWork := func(x, y int) int { return cmp.Or(cmp.Compare(work[y], work[x]), m.byRank(x, y)) }
	slices.SortFunc(used, byWork)
	slices.SortFunc(all, func(x, y int) int { return cmp.Or(cmp.Compare(class[y], class[x]), byWork(x, y)) })
	s.tryPrefixes(used)
	if !slices.Equal(used, all[:len(used)]) {
		s.tryPrefixes(all)
	}
	m.Redo(s.steps)
	return s.steps
}

// similarEfficiency is the ratio up to which hosts rank as equally efficient, so that the fuller one stays in use.
const similarEfficiency = 1.02

// hostSearch holds the best result of cheapestHosts so far.
type hostSearch struct {
	model        *Model
	limits       compaction
	before, cost int64 // of the hosts in use, before and after the steps
	steps        []Step
}

// tryPrefixes tries to move everything to the first hosts of a ranking. It starts with the fewest that have enough
// capacity, and adds more in growing steps. It leaves the model unchanged.
func (s *hostSearch) tryPrefixes(ranking []int) {
	m := s.model
	order, n := s.keptFirst(ranking)
	for n < len(order) && !m.couldHold(order[:n], m.needOn(order[n:])) {
		n++
	}
	for extra := 0; n+extra < len(order); extra += 1 + extra/2 {
		stay := order[:n+extra]
		leave := order[n+extra:]
		var cost int64
		for _, h := range stay {
			cost += m.cost.of[h]
		}
		if cost >= s.cost {
			return
		}
		for _, choose := range []targetRule{tightestOf, leastWasteOf} {
			s.consider(moveAll(m, stay, leave, choose))
		}
	}
}

// keptFirst moves the hosts that must stay in use to the front of a ranking, and returns their number. The limits on
// hosts and moves are spent on the last hosts.
func (s *hostSearch) keptFirst(ranking []int) (order []int, kept int) {
	m := s.model
	c := s.limits
	var rest []int
	for _, h := range slices.Backward(ranking) {
		switch n := len(m.hostItems[h]); {
		case n == 0:
			rest = append(rest, h)
		case c.keep[h] || c.hosts == 0 || n > c.moves:
			order = append(order, h)
		default:
			rest = append(rest, h)
			c.hosts--
			c.moves -= n
		}
	}
	slices.Reverse(rest)
	return append(order, rest...), len(order)
}

// consider keeps applied steps as the best result if they are, and reverts them.
func (s *hostSearch) consider(steps []Step) {
	m := s.model
	cost := s.model.cost.inUse
	better := cost < s.cost && s.limits.pays(m, s.before-cost, steps) && s.limits.safe()
	m.Undo(steps)
	if !better {
		return
	}
	if ordered, ok := hostByHost(m, steps); ok {
		s.cost = cost
		s.steps = ordered
	}
}

// hostByHost orders steps so that a plan that is stopped halfway has still emptied some hosts. It reports whether each
// step is allowed in that order, and leaves the model unchanged.
func hostByHost(m *Model, steps []Step) ([]Step, bool) {
	steps = slices.Clone(steps)
	slices.SortStableFunc(steps, func(x, y Step) int {
		return cmp.Or(cmp.Compare(m.load(x.From), m.load(y.From)), m.byRank(x.From, y.From))
	})
	ordered, stuck := orderSteps(m, steps)
	m.Undo(ordered)
	return ordered, len(stuck) == 0 && len(ordered) == len(steps)
}

// targetRule chooses one of the hosts for an unplaced item, or returns -1.
type targetRule func(m *Model, it *Item, hosts []int) int

func tightestOf(m *Model, it *Item, hosts []int) int { return m.bestFitAmong(it, hosts, -1, false) }

// leastWasteOf chooses like the pack policy.
func leastWasteOf(m *Model, it *Item, hosts []int) int {
	if used := m.bestAmong(it, cluster.Pack, hosts, nil, true); used.host >= 0 {
		return used.host
	}
	return m.bestAmong(it, cluster.Pack, hosts, nil, false).host
}

// moveAll moves the items of the leave hosts to the stay hosts, largest first. If an item fits nowhere, its host gets
// its items back and stays too.
func moveAll(m *Model, stay, leave []int, choose targetRule) (steps []Step) {
	var items []int
	for _, h := range leave {
		for _, i := range m.hostItems[h] {
			items = append(items, int(i))
		}
	}
	slices.SortFunc(items, m.bySize)
	stay = slices.Clone(stay)
	stays := map[int]bool{}
	left := map[int][]Step{}
	for _, i := range items {
		from := m.Host(i)
		if stays[from] {
			continue
		}
		m.Take(i)
		to := choose(m, &m.items[i], stay)
		if to < 0 {
			m.Put(i, from)
			m.Undo(left[from])
			stays[from] = true
			stay = append(stay, from)
			continue
		}
		m.Put(i, to)
		steps = append(steps, Step{i, from, to})
		left[from] = append(left[from], Step{i, from, to})
	}
	return slices.DeleteFunc(steps, func(s Step) bool { return stays[s.From] })
}

// replaceHosts moves all containers of a host to the cheapest empty host that holds them, wherever that pays. It finds
// the small hosts that suit a remainder, which a ranking by efficiency puts last.
func replaceHosts(m *Model, c compaction) (steps []Step) {
	empty := slices.DeleteFunc(slices.Clone(m.everyHost),
		func(h int) bool { return len(m.hostItems[h]) > 0 || m.unavailable[h] != "" })
	slices.SortFunc(empty, func(x, y int) int {
		return cmp.Or(cmp.Compare(m.cost.of[x], m.cost.of[y]), m.byRank(x, y))
	})
	unsafe := 0
	for _, h := range lightestFirst(m, c) {
		need := m.needOn([]int{h})
		for k, to := range empty {
			withinLimits := c.hosts != 0 && len(m.hostItems[h]) <= c.moves && unsafe < maxUnsafe
			if m.cost.of[to] >= m.cost.of[h] || !withinLimits {
				break
			}
			if !m.free[to].Fits(need) {
				continue
			}
			more := moveAll(m, []int{to}, []int{h}, tightestOf)
			if len(more) > 0 && c.pays(m, m.cost.of[h]-m.cost.of[to], more) {
				if c.safe() {
					steps = append(steps, more...)
					empty = slices.Delete(empty, k, k+1)
					c.hosts--
					c.moves -= len(more)
					break
				}
				unsafe++
			}
			m.Undo(more)
		}
	}
	return steps
}

// needOn returns what the items of the hosts need.
func (m *Model) needOn(hosts []int) (need cluster.Resources) {
	for _, h := range hosts {
		for _, i := range m.hostItems[h] {
			need = need.Add(m.items[i].Need)
		}
	}
	return need
}

// couldHold reports whether the free capacity of the available hosts would hold a need that is divisible.
func (m *Model) couldHold(hosts []int, need cluster.Resources) bool {
	for _, h := range hosts {
		if m.unavailable[h] == "" {
			need = need.Sub(m.free[h].Positive()).Positive() // a sum of unlimited capacities would overflow
		}
	}
	return cluster.Resources{}.Fits(need)
}
