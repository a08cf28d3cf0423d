package scheduler

import (
	"fmt"
	"maps"
	"slices"

	"github.com/vzcluster/vzcluster/cluster"
)

// survival caches a failover target for every protected container, so that checking one more placement is cheap. The
// check is conservative: it may miss targets that exist.
type survival struct {
	model   *Model
	targets []map[int32]int32             // by host: item to failover target
	load    []map[int32]cluster.Resources // by host: the load that each other host's failure would add
	lost    []int                         // by host: protected containers without a target
}

// newSurvival computes targets for every available host. Containers on an unavailable host are about to leave it, and
// get their targets then.
func newSurvival(m *Model) *survival {
	n := len(m.hosts)
	s := &survival{
		model: m, targets: make([]map[int32]int32, n), load: make([]map[int32]cluster.Resources, n),
		lost: make([]int, n),
	}
	for h := range m.hosts {
		if m.unavailable[h] == "" {
			targets, lost := s.findTargets(h)
			s.set(h, targets, lost)
		}
	}
	return s
}

// findTargets finds failover targets for a host: by next fit, then best fit, then search.
func (s *survival) findTargets(host int) (targets map[int32]int32, lost int) {
	protected := s.model.protectedOn(host)
	if len(protected) == 0 {
		return nil, 0
	}
	if targets := s.nextFit(host); targets != nil {
		return targets, 0
	}
	targets = map[int32]int32{}
	for i, h := range s.model.failoverTargets(host) {
		targets[int32(i)] = int32(h)
	}
	if len(targets) < len(protected) && len(s.model.hosts) <= exactHosts {
		if exact := s.search(host); exact != nil {
			targets = exact
		}
	}
	return targets, len(protected) - len(targets)
}

// search finds targets by bounded backtracking, or returns nil.
func (s *survival) search(host int) (targets map[int32]int32) {
	m := s.model
	m.withoutHost(host, func(protected []int) {
		if !pack(m, protected, func(int) bool { return true }) {
			return
		}
		targets = make(map[int32]int32, len(protected))
		for _, i := range protected {
			targets[int32(i)] = int32(m.Host(i))
		}
	})
	return targets
}

// nextFit gives each item the first host that fits, starting at the previous item's target. It returns nil if an item
// fits nowhere, and leaves the model unchanged.
func (s *survival) nextFit(host int) (targets map[int32]int32) {
	m := s.model
	n := len(s.model.hosts)
	fits := func(item, to int) bool { return m.free[to].Fits(m.items[item].Need) && m.Check(item, to) == "" }
	m.withoutHost(host, func(protected []int) {
		found := make(map[int32]int32, len(protected))
		at := host
		for _, i := range protected {
			k := 0
			for k < n && !fits(i, (at+k)%n) {
				k++
			}
			if k == n {
				return
			}
			at = (at + k) % n
			m.Put(i, at)
			found[int32(i)] = int32(at)
		}
		targets = found
	})
	return targets
}

func (s *survival) set(host int, targets map[int32]int32, lost int) {
	for i, x := range s.targets[host] {
		s.addLoad(host, int(x), cluster.Resources{}.Sub(s.model.items[i].Need))
	}
	for i, x := range targets {
		s.addLoad(host, int(x), s.model.items[i].Need)
	}
	s.targets[host] = targets
	s.lost[host] = lost
}

// addLoad adjusts the load that the failure of one host would add to another.
func (s *survival) addLoad(dead, to int, by cluster.Resources) {
	if s.load[to] == nil {
		s.load[to] = map[int32]cluster.Resources{}
	}
	if sum := s.load[to][int32(dead)].Add(by); sum != (cluster.Resources{}) {
		s.load[to][int32(dead)] = sum
	} else {
		delete(s.load[to], int32(dead))
	}
}

// failover holds the targets for one host's containers.
type failover struct {
	host    int
	targets map[int32]int32
	lost    int
}

// admit checks that placing item made no host loss harder to survive. It returns updated targets, which the caller
// applies if the item stays, and -1. Otherwise it returns the lowest-indexed host whose loss became worse.
func (s *survival) admit(item int) (found []failover, worse int) {
	m := s.model
	host := s.model.Host(item)
	ask := map[int32]bool{}
	for h, load := range s.load[host] {
		if !m.free[host].Fits(load) {
			ask[h] = true
		}
	}
	if g := m.groups[m.items[item].Rules.Group]; g != nil {
		for h := range g.onHost {
			ask[int32(h)] = true // group limits also apply to failover targets
		}
	}
	delete(ask, int32(host))
	// sorted, because floating-point sums in the model depend on the order
	for _, h := range slices.Sorted(maps.Keys(ask)) {
		if m.unavailable[h] != "" {
			continue
		}
		targets, lost := s.findTargets(int(h))
		if lost > s.lost[h] {
			return nil, int(h)
		}
		found = append(found, failover{int(h), targets, lost})
	}
	if m.unavailable[host] == "" && m.items[item].protected() {
		f := s.extend(host, item)
		if f.lost > s.lost[host] {
			return nil, host
		}
		found = append(found, f)
	}
	return found, -1
}

// extend finds a target for one more item of a host, and keeps the other targets if possible.
func (s *survival) extend(host, item int) failover {
	m := s.model
	if m.items[item].Rules.Group == "" && s.lost[host] == 0 {
		gone := map[int32]cluster.Resources{}
		for _, x := range s.targets[host] {
			gone[x] = s.load[x][int32(host)]
		}
		for x, load := range gone {
			m.free[x] = m.free[x].Sub(load)
		}
		m.failingOver = true
		to := m.bestFit(&m.items[item], host)
		m.failingOver = false
		for x, load := range gone {
			m.free[x] = m.free[x].Add(load)
		}
		if to >= 0 {
			targets := maps.Clone(s.targets[host])
			if targets == nil {
				targets = map[int32]int32{}
			}
			targets[int32(item)] = int32(to)
			return failover{host, targets, 0}
		}
	}
	targets, lost := s.findTargets(host)
	return failover{host, targets, lost}
}

func (s *survival) apply(found []failover) {
	for _, f := range found {
		s.set(f.host, f.targets, f.lost)
	}
}

// remove records that an item left a host.
func (s *survival) remove(item, host int) {
	home, ok := s.targets[host][int32(item)]
	switch {
	case ok:
		delete(s.targets[host], int32(item))
		s.addLoad(host, int(home), cluster.Resources{}.Sub(s.model.items[item].Need))
	case s.model.unavailable[host] == "" && s.model.items[item].protected():
		s.lost[host]--
	}
}

// survivalBlocker returns a reason if placing the item on the host makes a host loss unsurvivable, or "".
func (m *Model) survivalBlocker(item, host int) string {
	if m.survival == nil {
		return ""
	}
	m.Put(item, host)
	_, worse := m.survival.admit(item)
	m.Take(item)
	return m.riskOf(worse)
}

func (m *Model) riskOf(worse int) string {
	if worse < 0 {
		return ""
	}
	return fmt.Sprintf("the cluster could not survive the loss of %s with this container", m.Name(worse))
}

// assign is Put that also updates the failover targets.
func (m *Model) assign(item, host int) {
	m.Put(item, host)
	if m.survival == nil {
		return
	}
	if found, worse := m.survival.admit(item); worse < 0 {
		m.survival.apply(found)
		return
	}
	m.survival = newSurvival(m)
}

// unassign is Take that also updates the failover targets.
func (m *Model) unassign(item int) {
	host := m.Host(item)
	m.Take(item)
	if m.survival != nil {
		m.survival.remove(item, host)
	}
}

// trackSurvival computes failover targets if the policy requires surviving a host loss.
func (m *Model) trackSurvival() {
	if m.policy.Survive {
		m.survival = newSurvival(m)
	}
}
