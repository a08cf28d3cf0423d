package scheduler

import (
	"cmp"
	"fmt"
	"maps"
	"slices"

	"github.com/vzcluster/vzcluster/cluster"
)

// Loss describes the effect of a host failure.
type Loss struct {
	Host     string
	Protects int        // number of protected containers on it
	Unplaced []Unplaced // protected containers that would fit nowhere
	Short    []string   // a sentence for each host that the failovers would leave short of memory
}

// WhatIf returns where the protected containers of a host would go if it failed, and which would fit nowhere.
func WhatIf(snap Snapshot, host string) (Loss, []cluster.Move) {
	m, cs := snap.withoutTrash().model()
	h := m.Find(host)
	if h < 0 {
		return Loss{Host: host}, nil
	}
	loss := Loss{Host: host}
	var moves []cluster.Move
	var targets map[int]int
	m.withoutHost(h, func(protected []int) {
		loss.Short = m.shortAfterFailover(m.failOver(h, cs))
		targets = m.placeAfterLoss(protected)
	})
	why := "no host has capacity for it after placing the other containers of " + host
	for _, i := range m.protectedOn(h) {
		loss.Protects++
		c := cs[i]
		if to, ok := targets[i]; ok {
			moves = append(moves, cluster.Move{
				Container: c.ID, Name: c.Name, From: host, To: m.Name(to), Why: host + " failed",
			})
			continue
		}
		loss.Unplaced = append(loss.Unplaced, Unplaced{c.ID, c.Name, why + describeUse(snap.Uses[c.ID])})
	}
	return loss, moves
}

func describeUse(use Use) string {
	if use.Memory == 0 {
		return ""
	}
	return fmt.Sprintf("; it uses %s of memory and %s of disk space",
		cluster.Bytes(use.Memory), cluster.Bytes(use.Disk))
}

// failOver puts the highly available containers of a host on the hosts of their standbys, and returns those hosts in
// order. Call it within withoutHost.
func (m *Model) failOver(host int, cs []cluster.Container) (receivers []int) {
	for i := range cs {
		to := int(m.items[i].standby) - 1
		hasStandby := to >= 0 && !stuck(m.unavailable[to])
		if cs[i].Host == m.Name(host) && hasStandby && !m.items[i].protected() {
			m.Put(i, to)
			receivers = append(receivers, to)
		}
	}
	slices.Sort(receivers)
	return slices.Compact(receivers)
}

// shortAfterFailover describes those of the hosts that are short of overcommitted memory. The reservation of a standby
// does not prevent that.
func (m *Model) shortAfterFailover(hosts []int) (sentences []string) {
	for _, h := range hosts {
		size := m.capacity[h].UsedRAM
		memory := Fill{Size: size, Used: size - m.free[h].UsedRAM - m.headroom[h]}
		if m.policy.OvercommitsMemory() && memory.Short() {
			sentences = append(sentences,
				fmt.Sprintf("%s would be short of memory: %s would be in use", m.Name(h), memory))
		}
	}
	return sentences
}

// placeAfterLoss is placeBestFit for the items of a failed host. Those that fit nowhere else may use the headroom.
func (m *Model) placeAfterLoss(items []int) map[int]int {
	targets := m.placeBestFit(items)
	left := slices.DeleteFunc(slices.Clone(items), func(i int) bool { return m.Host(i) >= 0 })
	defer m.lendHeadroom()()
	maps.Copy(targets, m.placeBestFit(left))
	return targets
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
	// Idle is what Now would be if the new containers used nothing. So many can be created.
	Idle int
	// Memory and Disk are the bytes that each is expected to use. They are 0 where reservations prevent a shortage.
	Memory, Disk int64
}

// maxHeadroom caps the count, because an empty shape always fits.
const maxHeadroom = 1_000_000

// Capacity counts how many more containers like the request fit, now and after any one host failure. Where memory or
// disk space is overcommitted, it expects them to use as much as the present containers do.
func Capacity(snap Snapshot, req Request) Headroom {
	snap.useHeadroom = req.Rules.Pinned != "" // as in Place
	m, _ := snap.model()
	headroom := Headroom{Idle: fill(m, req)}
	expected := snap.expectedUse(req.Need)
	headroom.Memory = expected.Memory
	headroom.Disk = expected.Disk
	req.Need = withUse(req.Need, expected)
	m, _ = snap.model()
	headroom.Now = fill(m, req)
	headroom.AfterAny = headroom.Now
	for h := range m.hosts {
		if m.unavailable[h] != "" {
			continue
		}
		m, cs := snap.model()
		m.withoutHost(h, func(protected []int) {
			m.failOver(h, cs)
			m.placeAfterLoss(protected)
			if n := fill(m, req); n < headroom.AfterAny || headroom.Worst == "" {
				headroom.AfterAny = min(n, headroom.AfterAny)
				headroom.Worst = m.Name(h)
			}
		})
	}
	return headroom
}

// expectedUse predicts the memory and disk space that a new container with these limits will use, if the policy or the
// lack of a limit lets that exceed what the hosts have.
func (s Snapshot) expectedUse(limits cluster.Resources) (expected Use) {
	var memory, disk typicalUse
	for _, c := range s.Containers {
		use := s.Uses[c.ID]
		memory.add(use.Memory, c.Limits.RAM)
		disk.add(use.Disk, c.NeedByLimits().Disk)
	}
	if s.Policy.OvercommitsMemory() || limits.RAM == 0 {
		expected.Memory = memory.of(limits.RAM)
	}
	mayExceed := s.Policy.DiskPercent > 100 || limits.Disk == 0
	if mayExceed && limits.Pools == "" {
		expected.Disk = disk.of(limits.Disk)
	}
	return expected
}

// typicalUse sums up what the measured containers use of one resource.
type typicalUse struct {
	containers, used    int64
	limits, usedOfLimit float64 // of those that have a limit
}

func (t *typicalUse) add(used, limit int64) {
	if used == 0 {
		return
	}
	t.containers++
	t.used += used
	if limit > 0 {
		t.limits += float64(limit)
		t.usedOfLimit += float64(min(used, limit))
	}
}

// of returns the same share of a limit as the others use of theirs. Without limits to compare, it returns their mean.
func (t *typicalUse) of(limit int64) int64 {
	mean := t.used / max(t.containers, 1)
	switch {
	case limit == 0:
		return mean
	case t.limits == 0:
		return min(mean, limit)
	}
	return int64(float64(limit) * (t.usedOfLimit / t.limits))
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
		{m.free[h].UsedRAM, req.Need.UsedRAM},
		{m.free[h].UsedDisk, req.Need.UsedDisk},
	} {
		if part[1] > 0 {
			n = min(n, part[0]/part[1])
		}
	}
	for pool, bytes := range req.Need.Pools.All() {
		n = min(n, m.free[h].Pools.In(pool)/bytes)
	}
	return int(max(n, 0))
}

func scale(r cluster.Resources, n int64) cluster.Resources {
	return cluster.Resources{
		MilliCPU: r.MilliCPU * n, RAM: r.RAM * n, Disk: r.Disk * n,
		Network: r.Network * cluster.BitRate(n), Containers: r.Containers * n, Guaranteed: r.Guaranteed * n,
		UsedRAM: r.UsedRAM * n, UsedDisk: r.UsedDisk * n, Pools: cluster.PoolSpace("").Plus(r.Pools, n),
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
