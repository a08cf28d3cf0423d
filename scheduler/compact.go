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
func Compact(m *Model, c Compaction) []Step {
	if c.Keep == nil {
		c.Keep = func(int) bool { return false }
	}
	steps, freed := fewestHosts(m, c)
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
	return append(steps, emptySingleHosts(m, more, len(steps))...)
}

// mustStayInUse reports whether a host cannot be emptied.
func (m *Model) mustStayInUse(h int) bool {
	return stuck(m.unavailable[h]) || slices.ContainsFunc(m.hostItems[h], func(i int32) bool { return m.items[i].fixed })
}

// fewestHosts binary-searches for the smallest number of the fullest hosts that hold everything.
func fewestHosts(m *Model, c Compaction) (steps []Step, freed int) {
	var order []int
	stay := 0
	for h := range m.hosts {
		if len(m.hostItems[h]) > 0 {
			order = append(order, h)
		}
	}
	kept := func(h int) bool { return c.Keep(h) || m.mustStayInUse(h) }
	slices.SortFunc(order, func(x, y int) int { // the last ones are emptied first
		if kx, ky := kept(x), kept(y); kx != ky {
			if kx {
				return -1
			}
			return 1
		}
		return cmp.Or(cmp.Compare(m.load(y), m.load(x)), m.byRank(x, y))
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
		moves, ok := moveAll(m, order[:n], order[n:], c.MaxMoves)
		if ok && c.safe() {
			limit, steps = n, moves
		} else {
			least = n + 1
		}
		m.Undo(moves)
	}
	m.Redo(steps)
	return steps, len(order) - limit
}

// moveAll moves all items from the leave hosts to the stay hosts by best fit, largest first. It leaves the model
// unchanged if they do not fit or need more than limit moves.
func moveAll(m *Model, stay, leave []int, limit int) ([]Step, bool) {
	var items []int
	for _, h := range leave {
		for _, i := range m.hostItems[h] {
			items = append(items, int(i))
		}
	}
	if limit > 0 && len(items) > limit {
		return nil, false
	}
	slices.SortFunc(items, m.bySize)
	var steps []Step
	for _, i := range items {
		from := m.Host(i)
		m.Take(i)
		to := m.bestFitAmong(&m.items[i], stay, -1, false)
		if to < 0 {
			m.Put(i, from)
			m.Undo(steps)
			return nil, false
		}
		m.Put(i, to)
		steps = append(steps, Step{i, from, to})
	}
	return steps, true
}

// displacePercent limits displaced containers, as a percentage of those that leave emptied hosts.
const displacePercent = 5

// emptySingleHosts empties one host at a time and displaces containers where that helps. It picks the host that leaves
// free capacity least fragmented, so that more hosts can follow.
func emptySingleHosts(m *Model, c Compaction, before int) (steps []Step) {
	freed, moved, tries, unsafe := 0, before, 0, 0
	for tries < maxHostTries && unsafe < maxUnsafe && (c.MaxHosts == 0 || freed < c.MaxHosts) {
		var best []Step
		bestScore, found := -1.0, 0
		for _, h := range lightestFirst(m, c) {
			if tries++; tries > maxHostTries || found >= maxAlternatives || unsafe >= maxUnsafe {
				break
			}
			if !largestFitsElsewhere(m, h) {
				continue
			}
			n := len(m.hostItems[h])
			limit := n + max((moved+n)*displacePercent/100-(len(steps)+before-moved), 0)
			if c.MaxMoves > 0 {
				limit = min(limit, c.MaxMoves-len(steps))
			}
			if c.Safe != nil {
				limit = min(limit, n)
			}
			for _, to := range []func(*Model, *Item, int) int{bestOther, bestFitOther} {
				more := emptyHost(m, h, limit, to)
				if more == nil {
					continue
				}
				found++
				if score := contiguity(m); score > bestScore {
					if c.safe() {
						best, bestScore = more, score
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
func lightestFirst(m *Model, c Compaction) (order []int) {
	for h := range m.hosts {
		if len(m.hostItems[h]) > 0 && !c.Keep(h) && !m.mustStayInUse(h) {
			order = append(order, h)
		}
	}
	slices.SortFunc(order, func(x, y int) int { return cmp.Or(cmp.Compare(m.load(x), m.load(y)), m.byRank(x, y)) })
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
			free := min(float64(m.free[h].MilliCPU)*m.wasteTable.cpu/cpuCells, float64(m.free[h].RAM)*m.wasteTable.ram/ramCells)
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
				steps, to, spare = append(steps, s), s.From, spare-1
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
		if h == skip || len(m.hostItems[h]) == 0 || m.unavailable[h] != "" || ok != nil && !ok[h] || !m.groupAllows(it.Rules, h) || !m.staysApart(it, h) {
			continue
		}
		for _, j := range m.hostItems[h] {
			other := &m.items[j]
			if other.fixed || other.ha || m.size(other) >= m.size(it) || !m.free[h].Add(other.Need).Fits(it.Need) {
				continue
			}
			m.Take(int(j))
			to := m.best(other, func(x int) bool { return x == h || x == skip }, true).host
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
	f, g := m.free[x].MilliCPU*m.capacity[y].MilliCPU, m.free[y].MilliCPU*m.capacity[x].MilliCPU
	return f > g || f == g && m.rank[x] < m.rank[y]
}
