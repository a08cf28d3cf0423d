package scheduler

import (
	"slices"
	"strings"

	"github.com/vzcluster/vzcluster/cluster"
)

// Score adjustments for standbys. Each outweighs the next, and the last outweighs any policy and affinities.
const (
	lastResortPenalty = 4000 // the standby's own host for a container, or a host that a plan empties for a standby
	zonePenalty       = 2000 // the container and its standby would share a zone
	preferredBonus    = 1000
)

// StandbyRequest describes the standby to place.
type StandbyRequest struct {
	Container *cluster.Container // the host of its current standby is excluded
	Prefer    string             // wins among the hosts in the best zones, for example because it has most of the data
	Avoid     []string           // chosen only if no other host fits
}

// PlaceStandby chooses the host of a standby, in another zone than the owner if one fits. It reserves nothing.
func (p *Placer) PlaceStandby(req StandbyRequest) Decision {
	m := p.model
	c := req.Container
	owner := m.Find(c.Host)
	if i, placed := p.items[c.ID]; placed { // it must not count against itself in its group
		host := m.Host(i)
		free := m.free[m.Host(i)]
		m.Take(i)
		m.free[host] = free
		defer func() {
			m.Put(i, host)
			m.free[host] = free
		}()
	}
	need := c.Need()
	if owner >= 0 {
		need = c.NeedFrom(m.capacity[owner].Cores)
	}
	return placeStandby(m, p.views,
		Request{Need: need, Rules: c.PlacementRules(), Exclude: c.Host, standby: c.HA.Standby}, req)
}

// placeStandby chooses a host for the standby of the container that req describes. req.Exclude is the owner.
func placeStandby(m *Model, views []HostView, req Request, wish StandbyRequest) Decision {
	owner := m.Find(req.Exclude)
	req.Pin = ""
	req.HA = true
	req.isStandby = true
	req.adjust = func(h int) (score float64) {
		if slices.Contains(wish.Avoid, m.Name(h)) {
			score -= lastResortPenalty
		}
		if owner >= 0 && m.zone[h] == m.zone[owner] {
			score -= zonePenalty
		}
		if m.Name(h) == wish.Prefer {
			score += preferredBonus
		}
		return score
	}
	d := place(m, views, req)
	d.Why = strings.Replace(d.Why, "no host can take it", "no other host can take a standby", 1)
	return d
}

// placeWithStandby is place for a new container. A highly available one fits only if its standby fits too.
func placeWithStandby(m *Model, views []HostView, req Request) (d Decision, item int) {
	d = place(m, views, req)
	item = len(m.items) - 1
	if !req.HA || d.Host == "" {
		return d, item
	}
	if m.survival != nil { // both reservations together must leave enough spare capacity
		owner := m.Add(Item{Need: req.Need, ha: true})
		m.assign(owner, m.Find(d.Host))
		defer m.unassign(owner)
	}
	req.Exclude = d.Host
	standby := placeStandby(m, views, req, StandbyRequest{})
	if standby.Host == "" {
		d.Why = "it fits on " + d.Host + ", but " + standby.Why
		d.Host = ""
		return d, item
	}
	d.Standby = standby.Host
	d.Why = d.Why + "; its standby is on " + standby.Host
	return d, item
}

// apartFromStandby returns the score adjustment that keeps a migrating container away from its standby, unless
// the two swap their hosts.
func (m *Model) apartFromStandby(standby int, swaps bool) func(host int) float64 {
	return func(h int) float64 {
		switch {
		case h == standby && swaps:
			return 0
		case h == standby:
			return -lastResortPenalty
		case m.zone[h] == m.zone[standby]:
			return -zonePenalty
		}
		return 0
	}
}

// reserve takes capacity on a host for a standby, or returns it if need is negative.
func (m *Model) reserve(host int, need cluster.Resources) {
	m.free[host] = m.free[host].Sub(need)
	m.refreshWaste()
	m.trackSurvival()
}

// hasStandbyOn reports whether the item's capacity is already reserved on a host, by its standby.
func (it *Item) hasStandbyOn(host int) bool { return int(it.standby) == host+1 }

// protected reports whether spare capacity must be kept for the item. A standby's reservation already is that capacity.
func (it *Item) protected() bool { return it.Rules.Protected() && !it.ha && !it.trashed }
