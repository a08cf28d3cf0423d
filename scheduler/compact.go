package scheduler

import (
	"cmp"
	"slices"
)

// Step is one move in a Model.
type Step struct{ Item, From, To int }

// compaction holds the limits of one round of consolidation.
type compaction struct {
	keep         []bool  // by host: it must not be emptied
	hosts, moves int     // the most hosts to empty, and the most moves
	minGain      float64 // in percentage points
	// survivable reports whether the model's current state is acceptable; nil accepts all. If it is set, no container
	// is displaced for another, so a safe final state implies safe intermediate states.
	survivable func() bool
}

func (c compaction) safe() bool { return c.survivable == nil || c.survivable() }

// pays reports whether saving this cost of hosts is worth the migrations.
func (c compaction) pays(m *Model, saved int64, steps []Step) bool {
	gain := m.cost.points(saved)
	for _, s := range steps {
		gain -= m.items[s.Item].priceTo(s.To)
	}
	return gain >= c.minGain
}

// after returns the limits that remain after steps that were applied to the model.
func (c compaction) after(m *Model, steps []Step) compaction {
	emptied := map[int]bool{}
	for _, s := range steps {
		if len(m.hostItems[s.From]) == 0 {
			emptied[s.From] = true
		}
	}
	c.hosts -= len(emptied)
	c.moves -= len(steps)
	return c
}

// compact lowers the cost of the hosts in use, applies the moves to the model, and returns them in a feasible order. It
// first chooses the cheapest hosts that can hold everything. It then empties single hosts by displacing other
// containers, and finally replaces single hosts by cheaper ones.
func compact(m *Model, c compaction) []Step {
	steps := cheapestHosts(m, c)
	steps = append(steps, emptySingleHosts(m, c.after(m, steps), len(steps))...)
	return append(steps, replaceHosts(m, c.after(m, steps))...)
}

// mustStayInUse reports whether a host cannot be emptied.
func (m *Model) mustStayInUse(h int) bool {
	return stuck(m.unavailable[h]) ||
		slices.ContainsFunc(m.hostItems[h], func(i int32) bool { return m.items[i].fixed })
}

// displacePercent limits displaced containers, as a percentage of those that leave emptied hosts.
const displacePercent = 5

// emptySingleHosts empties one host at a time and displaces containers where that helps. It picks the most expensive
// host, and then the one that leaves free capacity least fragmented, so that more hosts can follow.
func emptySingleHosts(m *Model, c compaction, before int) (steps []Step) {
	freed := 0
	moved := before
	tries := 0
	unsafe := 0
	for tries < maxHostTries && unsafe < maxUnsafe && freed < c.hosts {
		var best []Step
		bestCost := int64(0)
		bestScore := -1.0
		found := 0
		for _, h := range lightestFirst(m, c) {
			tries++
			if tries > maxHostTries || found >= maxAlternatives || unsafe >= maxUnsafe {
				break
			}
			if !largestFitsElsewhere(m, h) {
				continue
			}
			n := len(m.hostItems[h])
			limit := n + max((moved+n)*displacePercent/100-(len(steps)+before-moved), 0)
			limit = min(limit, c.moves-len(steps))
			if c.survivable != nil {
				limit = min(limit, n)
			}
			for _, to := range []func(*Model, *Item, int) int{bestOther, bestFitOther} {
				more := emptyHost(m, h, limit, to)
				if more == nil {
					continue
				}
				found++
				score := contiguity(m)
				winsTie := m.cost.of[h] == bestCost && score > bestScore
				if m.cost.of[h] > bestCost || winsTie {
					if c.safe() {
						best = more
						bestCost = m.cost.of[h]
						bestScore = score
					} else {
						unsafe++
					}
				}
				m.Undo(more)
			}
		}
		if best == nil {
			return steps
		}
		m.Redo(best)
		moved += len(best) // the loop below subtracts displaced containers
		for _, s := range best {
			if s.From != best[len(best)-1].From {
				moved--
			}
		}
		steps = append(steps, best...)
		freed++
	}
	return steps
}

// Limits on the hosts tried, the alternatives compared per round, and the alternatives rejected as unsafe.
const (
	maxHostTries    = 5000
	maxAlternatives = 100
	maxUnsafe       = 50
)

// lightestFirst lists the hosts in use that may be emptied, by the work that they do per cost.
func lightestFirst(m *Model, c compaction) (order []int) {
	for h := range m.hosts {
		if len(m.hostItems[h]) > 0 && !c.keep[h] && !m.mustStayInUse(h) {
			order = append(order, h)
		}
	}
	work := make([]float64, len(m.hosts))
	for _, h := range order {
		work[h] = m.load(h) * m.efficiency(h, &m.demand)
	}
	slices.SortFunc(order, func(x, y int) int { return cmp.Or(cmp.Compare(work[x], work[y]), m.byRank(x, y)) })
	return order
}

// largestFitsElsewhere is a quick check that a host's largest item fits on another used host.
func largestFitsElsewhere(m *Model, host int) bool {
	biggest := m.hostItems[host][0]
	for _, i := range m.hostItems[host] {
		if m.size(&m.items[i]) > m.size(&m.items[biggest]) {
			biggest = i
		}
	}
	need := &m.items[biggest].Need
	for h := range m.free {
		if h != host && len(m.hostItems[h]) > 0 && m.free[h].Fits(*need) {
			return true
		}
	}
	return false
}

// contiguity returns the sum of squares of the free capacity of used hosts. Higher is less fragmented.
func contiguity(m *Model) (sum float64) {
	for h := range m.hosts {
		if len(m.hostItems[h]) > 0 {
			free := min(float64(m.free[h].MilliCPU)*m.wasteTable.cpu/cpuCells,
				float64(m.free[h].RAM)*m.wasteTable.ram/ramCells)
			sum += free * free
		}
	}
	return sum
}

// bestOther returns the best used host for an item, other than host.
func bestOther(m *Model, it *Item, host int) int {
	return m.best(it, func(h int) bool { return h == host }, true).host
}

// bestFitOther returns the tightest used host for an item, other than host.
func bestFitOther(m *Model, it *Item, host int) int {
	return m.bestFitAmong(it, m.everyHost, host, true)
}

// Empty moves all items of a host to other used hosts in at most limit moves. If that fails, it returns nil and leaves
// the model unchanged.
func Empty(m *Model, host, limit int) (steps []Step) { return emptyHost(m, host, limit, bestOther) }

func emptyHost(m *Model, host, limit int, choose func(m *Model, it *Item, except int) int) (steps []Step) {
	if len(m.hostItems[host]) > limit || m.mustStayInUse(host) {
		return nil
	}
	items := slices.Clone(m.hostItems[host])
	slices.SortFunc(items, func(x, y int32) int { return m.bySize(int(x), int(y)) })
	spare := limit - len(items)
	steps = []Step{}
	for _, i := range items {
		it := &m.items[i]
		m.Take(int(i))
		to := choose(m, it, host)
		if to < 0 && spare > 0 {
			if s, ok := displace(m, it, host); ok {
				steps = append(steps, s)
				to = s.From
				spare--
			}
		}
		if to < 0 {
			m.Put(int(i), host)
			m.Undo(steps)
			return nil
		}
		m.Put(int(i), to)
		steps = append(steps, Step{int(i), host, to})
	}
	return steps
}

// displace moves one smaller item away, so that the unplaced item fits on that item's host.
func displace(m *Model, it *Item, skip int) (Step, bool) {
	ok := m.eligibleHosts(it.Rules)
	for h := range m.hosts {
		if h == skip || len(m.hostItems[h]) == 0 || !m.isCandidate(h, ok) {
			continue
		}
		if !m.groupAllows(it.Rules, h) || !m.staysApart(it, h) || m.leavesClass(it, h) {
			continue
		}
		for _, j := range m.hostItems[h] {
			other := &m.items[j]
			displaceable := !other.fixed && !other.ha && m.size(other) < m.size(it)
			if !displaceable || !m.free[h].Add(other.Need).Fits(it.Need) {
				continue
			}
			m.Take(int(j))
			to := m.best(other, func(x int) bool { return x == h || x == skip || m.leavesClass(other, x) }, true).host
			if to >= 0 && m.groupAllows(it.Rules, h) {
				m.Put(int(j), to)
				return Step{int(j), h, to}, true
			}
			m.Put(int(j), h)
		}
	}
	return Step{}, false
}

// Lightest returns the n least loaded hosts that are in use and can be emptied.
func Lightest(m *Model, n int) []int {
	var out []int
	for h := range m.hosts {
		if len(m.hostItems[h]) == 0 || m.mustStayInUse(h) {
			continue
		}
		at := len(out)
		for at > 0 && lighter(m, h, out[at-1]) {
			at--
		}
		if at < n {
			out = append(out, 0)
			copy(out[at+1:], out[at:])
			out[at] = h
			out = out[:min(len(out), n)]
		}
	}
	return out
}

func lighter(m *Model, x, y int) bool {
	f := m.free[x].MilliCPU * m.capacity[y].MilliCPU
	g := m.free[y].MilliCPU * m.capacity[x].MilliCPU
	if f != g {
		return f > g
	}
	return m.rank[x] < m.rank[y]
}
