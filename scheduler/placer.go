package scheduler

import (
	"maps"
	"slices"

	"github.com/vzcluster/vzcluster/cluster"
)

// Placer places a series of containers; each decision sees the earlier ones. It builds its model once, so a decision
// takes time proportional to the number of hosts, not containers.
type Placer struct {
	model   *Model
	views   []HostView
	learned bool // the waste table has learned the existing containers
	policy  cluster.Policy
	items   map[int]int // CTID to item index, for placed containers
}

// NewPlacer returns a Placer for the snapshot.
func NewPlacer(snap Snapshot) *Placer {
	m, cs := snap.model()
	m.trackSurvival()
	p := &Placer{
		model: m, views: snap.sortedHosts(), learned: snap.usesPack(), policy: snap.Policy,
		items: make(map[int]int, len(cs)),
	}
	for i := range cs {
		if m.Host(i) >= 0 {
			p.items[cs[i].ID] = i
		}
	}
	return p
}

// Placement is a decision that Placer.Put can apply.
type Placement struct {
	Decision
	item int
}

// Place chooses a host, like the function Place.
func (p *Placer) Place(req Request) Placement {
	if req.Rules.Policy == cluster.Pack && !p.learned {
		p.model.LearnAll()
		p.learned = true
	}
	d, item := placeWithStandby(p.model, p.views, req)
	return Placement{d, item}
}

// Put applies a placement, so that later decisions see it.
func (p *Placer) Put(it Placement) {
	if p.learned {
		p.model.Learn(it.item)
	}
	p.model.assign(it.item, p.model.Find(it.Host))
	if it.Standby != "" {
		p.model.reserve(p.model.Find(it.Standby), p.model.items[it.item].Need)
	}
}

// Take reverts Put.
func (p *Placer) Take(it Placement) {
	p.model.unassign(it.item)
	if it.Standby != "" {
		p.model.reserve(p.model.Find(it.Standby), cluster.Resources{}.Sub(p.model.items[it.item].Need))
	}
}

// Confirm associates an applied placement with the CTID of the created container.
func (p *Placer) Confirm(it Placement, id int) { p.items[id] = it.item }

// Set updates a container in the model. A nil c removes it.
func (p *Placer) Set(id int, c *cluster.Container) {
	host := -1
	rules := noRules()
	if c != nil {
		host = p.model.Find(c.Host)
		*rules = c.PlacementRules()
	}
	if i, ok := p.items[id]; ok {
		it := &p.model.items[i]
		stays := host >= 0 && p.model.Host(i) == host
		if stays && withUse(it.Need, Use{}) == c.NeedFrom(p.model.capacity[host].Cores) && it.Rules.Equal(*rules) {
			return
		}
		p.model.Take(i)
		delete(p.items, id)
	}
	if host >= 0 {
		i := p.model.Add(Item{Need: c.Need(), Rules: rules})
		p.model.Put(i, host)
		p.items[id] = i
		if p.learned {
			p.model.Learn(i)
		}
	}
}

// Refresh updates the hosts, after Set was called for every changed container. It returns false if the caller needs a
// new Placer: the hosts or policy changed, or the model holds too many unused items.
func (p *Placer) Refresh(hosts []HostView, policy cluster.Policy) bool {
	views := Snapshot{Hosts: hosts}.sortedHosts()
	if policy != p.policy || policy.Survive {
		return false
	}
	tooManyUnused := len(p.model.items) > 2*len(p.items)+1<<14
	if tooManyUnused || !slices.EqualFunc(views, p.views, sameHost) {
		return false
	}

	p.views = views
	for i, v := range views {
		p.model.free[i] = v.Free()
		p.model.unavailable[i] = v.unavailable()
		p.model.use[i] = v.Use
		p.model.setFill(i, v)
	}
	if p.learned {
		p.model.refreshWaste()
	}
	return true
}

// sameHost reports whether a and b are equal in the fields that Refresh cannot update.
func sameHost(a, b HostView) bool {
	if a.Name != b.Name || a.WireGuardKey != b.WireGuardKey {
		return false
	}
	samePower := a.Power == b.Power && a.Watts == b.Watts
	sameHardware := a.CPUClass == b.CPUClass && a.Capacity == b.Capacity && a.KernelLacks == b.KernelLacks
	return samePower && sameHardware && maps.Equal(a.Labels, b.Labels)
}

// usesPack reports whether anything uses the pack policy, which needs the waste table.
func (s Snapshot) usesPack() bool {
	return s.Policy.Placement == cluster.Pack ||
		slices.ContainsFunc(s.Containers, func(c cluster.Container) bool { return c.Rules.Policy == cluster.Pack })
}
