package scheduler

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/vzcluster/vzcluster/cluster"
)

// Loss describes the effect of a host failure.
type Loss struct {
	Host     string
	Protects int        // number of protected containers on it
	Unplaced []Unplaced // protected containers that would fit nowhere
}

// WhatIf returns where the protected containers of a host would go if it failed, and which would fit nowhere.
func WhatIf(snap Snapshot, host string) (Loss, []cluster.Move) {
	m, cs := snap.model()
	h := m.Find(host)
	if h < 0 {
		return Loss{Host: host}, nil
	}
	loss := Loss{Host: host}
	var moves []cluster.Move
	targets := m.failoverTargets(h)
	for _, i := range m.protectedOn(h) {
		loss.Protects++
		c := cs[i]
		if to, ok := targets[i]; ok {
			moves = append(moves, cluster.Move{
				Container: c.ID, Name: c.Name, From: host, To: m.Name(to), Why: host + " failed",
			})
			continue
		}
		loss.Unplaced = append(loss.Unplaced,
			Unplaced{c.ID, c.Name, "no host has capacity for it after placing the other containers of " + host})
	}
	return loss, moves
}

// protectedOn lists the protected items of a host by priority, then largest first.
func (m *Model) protectedOn(host int) []int {
	var is []int
	for _, i := range m.hostItems[host] {
		if m.items[i].protected() {
			is = append(is, int(i))
		}
	}
	slices.SortFunc(is, func(x, y int) int {
		p := &m.items[x]
		q := &m.items[y]
		return cmp.Or(cmp.Compare(q.Rules.Priority, p.Rules.Priority), cmp.Compare(m.size(q), m.size(p)),
			cmp.Compare(x, y))
	})
	return is
}

// withoutHost calls do with a host and its items removed, so that they count in no group. do receives the protected
// items and may place them elsewhere. The model is restored afterwards.
func (m *Model) withoutHost(host int, do func(protected []int)) {
	protected := m.protectedOn(host)
	all := slices.Clone(m.hostItems[host])
	free := m.free[host]
	unavailable := m.unavailable[host]
	m.unavailable[host] = down
	for _, i := range all {
		m.Take(int(i))
	}
	m.failingOver = true
	do(protected)
	m.failingOver = false
	for _, i := range all {
		if m.Host(int(i)) >= 0 {
			m.Take(int(i))
		}
		m.Put(int(i), host)
	}
	m.free[host] = free
	m.unavailable[host] = unavailable
}

// failoverTargets finds new hosts for the protected items of a failed host.
func (m *Model) failoverTargets(host int) (targets map[int]int) {
	m.withoutHost(host, func(protected []int) { targets = m.placeBestFit(protected) })
	return targets
}

// placeBestFit places unplaced items by best fit and returns their hosts.
func (m *Model) placeBestFit(items []int) map[int]int {
	targets := make(map[int]int, len(items))
	for _, i := range items {
		if to := m.bestFit(&m.items[i], -1); to >= 0 {
			m.Put(i, to)
			targets[i] = to
		}
	}
	return targets
}

// Headroom is the number of additional containers of one shape that fit.
type Headroom struct {
	Now      int
	AfterAny int    // after the worst host failure and its failover
	Worst    string // the host of that failure
}

// maxHeadroom caps the count, because an empty shape always fits.
const maxHeadroom = 1_000_000

// Capacity counts how many more containers like the request fit, now and after any one host failure.
func Capacity(snap Snapshot, req Request) Headroom {
	m, _ := snap.model()
	headroom := Headroom{Now: fill(m, req)}
	headroom.AfterAny = headroom.Now
	for h := range m.hosts {
		if m.unavailable[h] != "" {
			continue
		}
		m, _ := snap.model()
		m.withoutHost(h, func(protected []int) {
			m.placeBestFit(protected)
			if n := fill(m, req); n < headroom.AfterAny || headroom.Worst == "" {
				headroom.AfterAny = min(n, headroom.AfterAny)
				headroom.Worst = m.Name(h)
			}
		})
	}
	return headroom
}

// fill adds containers until no more fit, and returns their number. A highly available one takes two hosts.
func fill(m *Model, req Request) int {
	onHost := make([]int, len(m.hosts)+1)
	n := fillHosts(m, req, onHost)
	if req.HA {
		return min(n/2, n-slices.Max(onHost))
	}
	return n
}

func fillHosts(m *Model, req Request, onHost []int) (n int) {
	for n < maxHeadroom {
		i := m.Add(Item{Need: req.Need, Rules: &req.Rules})
		h := m.bestFit(&m.items[i], -1)
		if h < 0 {
			return n
		}
		m.Put(i, h)
		n++
		onHost[h]++
		if k := copiesThatFit(m, h, req); k > 1 && req.Rules.Group == "" {
			k = min(k, maxHeadroom-n)
			m.free[h] = m.free[h].Sub(scale(req.Need, int64(k)))
			n += k
			onHost[h] += k
		}
	}
	return n
}

// copiesThatFit returns how many more containers of a shape fit on one host.
func copiesThatFit(m *Model, h int, req Request) int {
	n := int64(maxHeadroom)
	for _, part := range [][2]int64{
		{m.free[h].MilliCPU, req.Need.MilliCPU},
		{m.free[h].RAM, req.Need.RAM},
		{m.free[h].Disk, req.Need.Disk},
		{int64(m.free[h].Network), int64(req.Need.Network)},
		{m.free[h].Containers, req.Need.Containers},
		{m.free[h].Guaranteed, req.Need.Guaranteed},
	} {
		if part[1] > 0 {
			n = min(n, part[0]/part[1])
		}
	}
	return int(max(n, 0))
}

func scale(r cluster.Resources, n int64) cluster.Resources {
	return cluster.Resources{
		MilliCPU: r.MilliCPU * n, RAM: r.RAM * n, Disk: r.Disk * n,
		Network: r.Network * cluster.BitRate(n), Containers: r.Containers * n, Guaranteed: r.Guaranteed * n,
	}
}

func (l Loss) String() string {
	if len(l.Unplaced) == 0 {
		return fmt.Sprintf("the loss of %s would be survived: its %s fit elsewhere", l.Host,
			plural(l.Protects, "protected container"))
	}
	return fmt.Sprintf("after the loss of %s %s would fit nowhere: %s", l.Host, plural(len(l.Unplaced), "container"),
		describeUnplaced(l.Unplaced))
}
