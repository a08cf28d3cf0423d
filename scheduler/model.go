package scheduler

import (
	"cmp"
	"math/rand/v2"
	"slices"
	"strings"

	"github.com/vzcluster/vzcluster/cluster"
)

// Model is a mutable model of a cluster for plans and simulations. Each decision updates it and takes microseconds.
// Hosts and items are identified by index. A Model is not safe for concurrent use.
type Model struct {
	hosts       []*cluster.Host
	everyHost   []int // 0 to len(hosts)-1
	capacity    []cluster.Resources
	free        []cluster.Resources
	invCapacity []inverse // 1/capacity, so that scoring needs no division
	cost        hostCosts
	use         []int64  // measured CPU use per host, in millicores
	headroom    []int64  // per host: bytes of real memory that free omits, so that containers can grow
	unavailable []string // why a host accepts nothing; empty: it is available
	kernelLacks []cluster.KernelFeatures
	zone        []int
	rank        []int32 // tie-breaker; the lower rank wins
	hostItems   [][]int32
	index       map[string]int
	groups      map[string]*groupTally
	allowed     map[string][]bool // cache: the hosts that satisfy a set of constraints
	items       []Item
	policy      cluster.Policy
	demand      cluster.Resources // sum of the placed items
	work        int               // number of calls of Put; searches use it as a deterministic clock
	survival    *survival         // nil if the policy does not require surviving a host loss
	relieving   bool              // reservations of CPU and memory may be exceeded
	failingOver bool              // the search is for failover targets

	wasteTable *wasteTable
	waste      []float64 // per host, from the current waste table
	used       int       // hosts with containers
	usable     float64   // usable free capacity on those hosts, in units of the largest host
}

// Item is a container as the scheduler sees it.
type Item struct {
	Need  cluster.Resources
	Rules *cluster.Rules
	host  int32   // -1: unplaced
	use   int64   // measured CPU use, in millicores
	cores int64   // CPU limit in millicores; Need.Cores is capped at the current host's cores
	fixed bool    // must not be migrated
	price float64 // of a migration to a host without a copy, in percentage points
	// copies holds the hosts that have a copy of its disks.
	copies map[int]copyHolder
	class  classRule

	trashed bool        // it will not run again, so it needs no failover target
	ha      bool        // highly available, or a standby
	standby int32       // 1 + the host on which its standby reserves capacity; 0: none
	apart   *separation // nil: it may join its standby
}

// copyHolder describes a migration to a host that has a copy.
type copyHolder struct{ price, preference float64 }

// priceTo returns the price of a migration to a host.
func (it *Item) priceTo(host int) float64 {
	if holder, hasCopy := it.copies[host]; hasCopy {
		return holder.price
	}
	return it.price
}

// leastPrice returns the price of a migration to the best host.
func (it *Item) leastPrice() float64 {
	least := it.price
	for _, holder := range it.copies {
		least = min(least, holder.price)
	}
	return least
}

// priceToEmpty returns the least price of migrating all items of a host.
func (m *Model) priceToEmpty(host int) (sum float64) {
	for _, i := range m.hostItems[host] {
		sum += m.items[i].leastPrice()
	}
	return sum
}

type inverse struct{ cpu, ram, disk, slots float64 }

// groupTally counts the members of a group per host and per zone.
type groupTally struct {
	onHost, inZone map[int]cluster.Tally
	zoneLimited    bool // some member has had a per-zone limit
}

func noRules() *cluster.Rules { return &cluster.Rules{} }

// NewModel returns a Model without containers. The seed breaks ties between hosts; with 0 they are ordered by name.
func NewModel(hosts []*cluster.Host, policy cluster.Policy, seed uint64) *Model {
	n := len(hosts)
	m := &Model{
		hosts: hosts, capacity: make([]cluster.Resources, n), free: make([]cluster.Resources, n),
		invCapacity: make([]inverse, n),
		use:         make([]int64, n), unavailable: make([]string, n), zone: make([]int, n), rank: make([]int32, n),
		headroom:    make([]int64, n),
		kernelLacks: make([]cluster.KernelFeatures, len(hosts)),
		hostItems:   make([][]int32, n), waste: make([]float64, n),
		index: make(map[string]int, n), groups: map[string]*groupTally{}, allowed: map[string][]bool{}, policy: policy,
		cost: newHostCosts(hosts),
	}
	order := make([]int, n)
	zones := map[string]int{}
	for i, h := range hosts {
		order[i] = i
		m.index[h.Name] = i
		m.setCapacity(i, policy.Offer(h))
		if _, ok := zones[h.Zone()]; !ok {
			zones[h.Zone()] = len(zones)
		}
		m.zone[i] = zones[h.Zone()]
	}
	m.everyHost = slices.Clone(order)
	slices.SortFunc(order, func(x, y int) int { return strings.Compare(hosts[x].Name, hosts[y].Name) })
	if seed != 0 {
		r := rand.New(rand.NewPCG(seed, 0))
		r.Shuffle(n, func(i, j int) { order[i], order[j] = order[j], order[i] })
	}
	for rank, i := range order {
		m.rank[i] = int32(rank)
	}
	m.wasteTable = newWasteTable(m.capacity)
	return m
}

func (m *Model) setCapacity(i int, offer cluster.Resources) {
	m.capacity[i] = offer
	m.free[i] = offer
	invert := func(n int64) float64 {
		if n <= 0 {
			return 0
		}
		return 1 / float64(n)
	}
	m.invCapacity[i] = inverse{invert(offer.MilliCPU), invert(offer.RAM), invert(offer.Disk), invert(offer.Containers)}
}

// Add registers an unplaced container and returns its index.
func (m *Model) Add(it Item) int {
	it.host = -1
	it.cores = it.Need.Cores
	if it.Rules == nil {
		it.Rules = noRules()
	}
	m.items = append(m.items, it)
	return len(m.items) - 1
}

// Learn adds an item's shape to the expected workload.
func (m *Model) Learn(item int) {
	m.wasteTable.learn(&m.items[item])
	m.rebuildWaste()
}

// LearnAll calls Learn for all placed items, in index order.
func (m *Model) LearnAll() {
	for i := range m.items {
		if m.items[i].host >= 0 {
			m.wasteTable.learn(&m.items[i])
		}
	}
	m.rebuildWaste()
}

// rebuildWaste rebuilds the waste table if it is due and the cluster is large enough to use it.
func (m *Model) rebuildWaste() {
	if !m.wasteTable.stale || m.used < wasteHosts {
		return
	}
	var offer cluster.Resources
	for h, c := range m.capacity {
		if len(m.hostItems[h]) > 0 {
			offer.MilliCPU += c.MilliCPU
			offer.RAM += c.RAM
		}
	}
	m.wasteTable.rebuild(m.demand, offer)
	m.refreshWaste()
}

// refreshWaste recomputes each host's waste and the total usable capacity.
func (m *Model) refreshWaste() {
	m.usable = 0
	for h := range m.hosts {
		m.waste[h] = m.wasteTable.waste(&m.free[h])
		if len(m.hostItems[h]) > 0 {
			m.usable += m.usableOn(h)
		}
	}
}

// usableOn returns the free capacity of a host that is not expected to be wasted.
func (m *Model) usableOn(h int) float64 {
	return m.wasteTable.weigh(m.wasteTable.shares(&m.free[h])) - m.waste[h]
}

// Host returns the index of an item's host, or -1 if the item is unplaced.
func (m *Model) Host(item int) int { return int(m.items[item].host) }

// Name returns the name of a host.
func (m *Model) Name(host int) string { return m.hosts[host].Name }

// Find returns the index of the named host, or -1.
func (m *Model) Find(name string) int {
	if i, ok := m.index[name]; ok {
		return i
	}
	return -1
}

// Used returns the number of hosts with containers.
func (m *Model) Used() int { return m.used }

// Put places an item on a host without checking that it fits; see Check.
func (m *Model) Put(item, host int) {
	m.update(item, host, func(it *Item) {
		m.free[host] = m.free[host].Sub(it.addedTo(host))
		m.use[host] += it.use
		m.demand = m.demand.Add(it.Need)
		m.work++
		m.hostItems[host] = append(m.hostItems[host], int32(item))
		it.host = int32(host)
		it.Need.Cores = cluster.RequiredCores(it.cores, m.capacity[host].Cores)
	})
	if g := m.items[item].Rules.Group; g != "" {
		m.recountGroup(g, host)
	}
}

// Take removes an item from its host.
func (m *Model) Take(item int) {
	host := int(m.items[item].host)
	m.update(item, host, func(it *Item) {
		m.free[host] = m.free[host].Add(it.addedTo(host))
		m.use[host] -= it.use
		m.demand = m.demand.Sub(it.Need)
		i := slices.Index(m.hostItems[host], int32(item))
		m.hostItems[host] = slices.Delete(m.hostItems[host], i, i+1)
		it.host = -1
	})
	if g := m.items[item].Rules.Group; g != "" {
		m.recountGroup(g, host)
	}
}

// update calls do and keeps the values derived from the host's items current.
func (m *Model) update(item, host int, do func(*Item)) {
	if len(m.hostItems[host]) > 0 {
		m.used--
		m.cost.inUse -= m.cost.of[host]
		m.usable -= m.usableOn(host)
	}
	do(&m.items[item])
	m.waste[host] = m.wasteTable.waste(&m.free[host])
	if len(m.hostItems[host]) > 0 {
		m.used++
		m.cost.inUse += m.cost.of[host]
		m.usable += m.usableOn(host)
	}
}

// recountGroup recounts the members of a group on a host and in its zone.
func (m *Model) recountGroup(name string, host int) {
	g := m.groups[name]
	if g == nil {
		g = &groupTally{onHost: map[int]cluster.Tally{}, inZone: map[int]cluster.Tally{}}
		m.groups[name] = g
	}
	before := g.onHost[host]
	var now cluster.Tally
	for _, i := range m.hostItems[host] {
		if r := m.items[i].Rules; r.Group == name {
			now = now.Add(r.MaxPerHost)
		}
	}
	if now.Count == 0 {
		delete(g.onHost, host)
	} else {
		g.onHost[host] = now
	}
	z := m.zone[host]
	zone := g.inZone[z]
	zone.Count += now.Count - before.Count
	g.zoneLimited = g.zoneLimited || m.zoneLimit(name, host) > 0
	if g.zoneLimited {
		zone.Max = 0
		for h := range g.onHost {
			if m.zone[h] == z {
				zone.Max = stricterLimit(zone.Max, m.zoneLimit(name, h))
			}
		}
	}
	g.inZone[z] = zone
}

// zoneLimit returns the lowest per-zone limit among a host's members of a group, or 0.
func (m *Model) zoneLimit(name string, host int) (limit int) {
	for _, i := range m.hostItems[host] {
		if r := m.items[i].Rules; r.Group == name {
			limit = stricterLimit(limit, r.MaxPerZone)
		}
	}
	return limit
}

// stricterLimit returns the lower of two limits, where 0 means no limit.
func stricterLimit(a, b int) int {
	if a > 0 && b > 0 {
		return min(a, b)
	}
	return max(a, b)
}

// groupAllows reports whether the limits of a container's group allow it on a host.
func (m *Model) groupAllows(r *cluster.Rules, host int) bool {
	g := m.groups[r.Group]
	if r.Group == "" || g == nil {
		return true
	}
	return g.onHost[host].Allows(r.MaxPerHost) && g.inZone[m.zone[host]].Allows(r.MaxPerZone)
}

// eligibleHosts returns the hosts that satisfy the constraints, or nil for all hosts.
func (m *Model) eligibleHosts(r *cluster.Rules) []bool {
	if len(r.Constraints) == 0 && r.Pinned == "" {
		return nil
	}
	var key strings.Builder
	key.WriteString(r.Pinned)
	for _, c := range r.Constraints {
		key.WriteByte(' ')
		key.WriteString(c.String())
	}
	ok := m.allowed[key.String()]
	if ok == nil {
		ok = make([]bool, len(m.hosts))
		for i, h := range m.hosts {
			ok[i] = r.HostViolation(h) == ""
		}
		m.allowed[key.String()] = ok
	}
	return ok
}

// Check returns why an unplaced item cannot be placed on a host, or "". It uses the same predicate as the state,
// and also checks the CPU class.
func (m *Model) Check(item, host int) string {
	if m.unavailable[host] != "" {
		return "is " + m.unavailable[host]
	}
	it := &m.items[item]
	if !m.staysApart(it, host) {
		return "it would no longer be apart from its standby"
	}
	site := m.candidate(it.Rules, host)
	if it.hasStandbyOn(host) {
		site.Free = site.Free.Add(it.Need.Sub(it.addedTo(host)))
		site.HasDisks = true
	}
	if m.relieving {
		site = site.ForRelief()
	}
	why := cluster.Admit(site, it.Rules, it.Need)
	if why == "" && !m.classAllows(it, host) { // last, because it tells the user that a restart would help
		return it.class.refusal(m.classOf(host))
	}
	return why
}

func (m *Model) candidate(r *cluster.Rules, host int) cluster.Candidate {
	site := cluster.Candidate{Host: m.hosts[host], Free: m.free[host]}
	if g := m.groups[r.Group]; r.Group != "" && g != nil {
		site.OnHost = g.onHost[host]
		site.InZone = g.inZone[m.zone[host]]
	}
	return site
}

// byRank orders hosts by their tie-breaking rank.
func (m *Model) byRank(x, y int) int { return cmp.Compare(m.rank[x], m.rank[y]) }

// Undo reverts steps.
func (m *Model) Undo(steps []Step) {
	for _, s := range slices.Backward(steps) {
		m.unassign(s.Item)
		m.assign(s.Item, s.From)
	}
}

// Redo applies reverted steps again.
func (m *Model) Redo(steps []Step) {
	for _, s := range steps {
		m.unassign(s.Item)
		m.assign(s.Item, s.To)
	}
}

// load returns the reserved or used share of a host's scarcest resource.
func (m *Model) load(h int) float64 {
	free, _ := m.freeShare(h, m.free[h])
	return 1 - free
}

// size returns an item's dominant share of the largest host.
func (m *Model) size(it *Item) float64 {
	return max(float64(it.Need.MilliCPU)*m.wasteTable.cpu/cpuCells, float64(it.Need.RAM)*m.wasteTable.ram/ramCells)
}

// bySize orders items by size, largest first.
func (m *Model) bySize(x, y int) int {
	return cmp.Or(cmp.Compare(m.size(&m.items[y]), m.size(&m.items[x])), cmp.Compare(x, y))
}
