package scheduler

import (
	"cmp"
	"slices"

	"github.com/vzcluster/vzcluster/cluster"
)

// packBacktracks limits the placements that one packing tries beyond one per item, so that it takes milliseconds.
const packBacktracks = 2000

// pack places all items by best fit with backtracking. If it finds no packing within its limit, it returns false and
// leaves the model unchanged. No item may be on a host that onto accepts.
func pack(m *Model, items []int, onto func(host int) bool) bool {
	return packOnto(m, items, slices.DeleteFunc(slices.Clone(m.everyHost), func(h int) bool { return !onto(h) }),
		packBacktracks)
}

// packOnto is pack for a list of hosts, with another limit.
func packOnto(m *Model, items, hosts []int, backtracks int) bool {
	p := packing{model: m, hosts: hosts, budget: len(items) + backtracks, plain: true}
	var need cluster.Resources
	for _, i := range items {
		it := &m.items[i]
		need = need.Add(it.Need)
		p.plain = p.plain && it.Rules.Unrestricted() && !it.ha && it.copies == nil
	}
	return m.couldHold(hosts, need) && p.place(items)
}

type packing struct {
	model  *Model
	hosts  []int
	budget int  // placements left
	plain  bool // no item has rules, so hosts with equal capacity and CPU class are interchangeable
}

func (p *packing) place(items []int) bool {
	if len(items) == 0 {
		return true
	}
	m := p.model
	from := m.Host(items[0])
	if from >= 0 {
		m.Take(items[0])
	}
	for _, c := range p.candidates(items[0]) {
		p.budget--
		if p.budget < 0 {
			break
		}
		m.Put(items[0], c.host)
		if p.place(items[1:]) {
			return true
		}
		m.Take(items[0])
	}
	if from >= 0 {
		m.Put(items[0], from)
	}
	return false
}

// candidates returns the hosts that fit an item, tightest first. The score is the share that stays free.
func (p *packing) candidates(item int) (cs []scoredHost) {
	m := p.model
	need := &p.model.items[item].Need
	for _, h := range p.hosts {
		same := func(c scoredHost) bool {
			sameClass := m.classOf(c.host) == m.classOf(h)
			return sameClass && m.free[c.host] == m.free[h] && m.capacity[c.host] == m.capacity[h]
		}
		if m.unavailable[h] != "" || !m.free[h].Fits(*need) {
			continue
		}
		if p.plain && slices.ContainsFunc(cs, same) {
			continue
		}
		if !m.groupAllows(m.items[item].Rules, h) || m.Check(item, h) != "" {
			continue
		}

		left, _ := m.freeShare(h, m.free[h].Sub(*need))
		left -= m.items[item].copies[h].preference
		cs = append(cs, scoredHost{h, left + m.classPenalty(&m.items[item], h)})
	}
	slices.SortFunc(cs, func(x, y scoredHost) int {
		return cmp.Or(cmp.Compare(x.score, y.score), m.byRank(x.host, y.host))
	})
	return cs
}
