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
	capacity    []cluster.Resources
	free        []cluster.Resources
	invCapacity []inverse // 1/capacity, so that scoring needs no division
	use         []int64   // measured CPU use per host, in millicores
	unavailable []string  // why a host accepts nothing; empty: it is available
	zone        []int
	rank        []int32 // tie-breaker; the lower rank wins
	hostItems   [][]int32
	index       map[string]int
	groups      map[string]*groupTally
	allowed     map[string][]bool // cache: the hosts that satisfy a set of constraints
	items       []Item
	policy      cluster.Policy
	survival    *survival // nil if the policy does not require surviving a host loss

	wasteTable *wasteTable
	waste      []float64 // per host, from the current waste table
	used       int       // hosts with containers
	usable     float64   // usable free CPU on those hosts, in units of the largest host
}

// Item is a container as the scheduler sees it.
type Item struct {
	Need  cluster.Resources
	Rules *cluster.Rules
	host  int32 // -1: unplaced
	use   int64 // measured CPU use, in millicores
	cores int64 // CPU limit in millicores; Need.Cores is capped at the current host's cores
	fixed bool  // must not be migrated
}

type inverse struct{ cpu, ram, disk float64 }

// groupTally counts the members of a group per host and per zone.
type groupTally struct {
	onHost, inZone map[int]cluster.Tally
	zoneLimited    bool // some member has had a per-zone limit
}

func noRules() *cluster.Rules { return &cluster.Rules{} }

// NewModel returns a Model without containers. The seed breaks ties between hosts; with 0 they are ordered by name.
func NewBoard(hosts []*cluster.Host, policy cluster.Policy, seed uint64) *Model {
	n := len(hosts)
	b := &Model{
		hosts: hosts, capacity: make([]cluster.Resources, n), free: make([]cluster.Resources, n), invCapacity: make([]inverse, n),
		use: make([]int64, n), unavailable: make([]string, n), zone: make([]int, n), rank: make([]int32, n), hostItems: make([][]int32, n), waste: make([]float64, n),
		index: make(map[string]int, n), groups: map[string]*groupTally{}, allowed: map[string][]bool{}, policy: policy,
	}
	order := make([]int, n)
	zones := map[string]int{}
	for i, h := range hosts {
		order[i] = i
		b.index[h.Name] = i
		b.setCapacity(i, policy.Offer(h))
		if _, ok := zones[h.Zone()]; !ok {
			zones[h.Zone()] = len(zones)
		}
		b.zone[i] = zones[h.Zone()]
	}
	slices.SortFunc(order, func(x, y int) int { return strings.Compare(hosts[x].Name, hosts[y].Name) })
	if seed != 0 {
		r := rand.New(rand.NewPCG(seed, 0))
		r.Shuffle(n, func(i, j int) { order[i], order[j] = order[j], order[i] })
	}
	for rank, i := range order {
		b.rank[i] = int32(rank)
	}
	b.wasteTable = newWasteTable(b.capacity)
	return b
}

func (b *Model) setCapacity(i int, offer cluster.Resources) {
	b.capacity[i], b.free[i] = offer, offer
	invert := func(n int64) float64 {
		if n <= 0 {
			return 0
		}
		return 1 / float64(n)
	}
	b.invCapacity[i] = inverse{invert(offer.MilliCPU), invert(offer.RAM), invert(offer.Disk)}
}

// Add registers an unplaced container and returns its index.
func (b *Model) Add(it Item) int {
	it.host, it.cores = -1, it.Need.Cores
	if it.Rules == nil {
		it.Rules = noRules()
	}
	b.items = append(b.items, it)
	return len(b.items) - 1
}

// Learn adds an item's shape to the expected workload.
func (b *Model) Learn(item int) {
	if b.wasteTable.learn(&b.items[item].Need) {
		b.refreshWaste()
	}
}

// LearnAll calls Learn for all placed items, in index order.
func (b *Model) LearnAll() {
	for i := range b.items {
		if b.items[i].host >= 0 {
			b.wasteTable.learn(&b.items[i].Need)
		}
	}
	if b.wasteTable.count > 0 {
		b.wasteTable.rebuild()
	}
	b.refreshWaste()
}

// refreshWaste recomputes each host's waste and the total usable capacity.
func (b *Model) refreshWaste() {
	b.usable = 0
	for h := range b.hosts {
		b.waste[h] = b.wasteTable.waste(&b.free[h])
		if len(b.hostItems[h]) > 0 {
			b.usable += b.usableCPU(h)
		}
	}
}

// usableCPU returns the free CPU of a host that is not expected to be wasted.
func (b *Model) usableCPU(h int) float64 {
	return float64(b.free[h].MilliCPU)*b.wasteTable.cpu/cpuCells - b.waste[h]
}

// Host returns the index of an item's host, or -1 if the item is unplaced.
func (b *Model) Host(item int) int { return int(b.items[item].host) }

// Name returns the name of a host.
func (b *Model) Name(host int) string { return b.hosts[host].Name }

// Find returns the index of the named host, or -1.
func (b *Model) Find(name string) int {
	if i, ok := b.index[name]; ok {
		return i
	}
	return -1
}

// On lists the containers of a host. The list is the board's own and changes with it.
func (b *Model) On(host int) []int32 { return b.hostItems[host] }

// Used returns the number of hosts with containers.
func (b *Model) Used() int { return b.used }

// Put places an item on a host without checking that it fits; see Check.
func (b *Model) Put(item, host int) {
	b.update(item, host, func(it *Item) {
		b.free[host] = b.free[host].Sub(it.Need)
		b.use[host] += it.use
		b.hostItems[host] = append(b.hostItems[host], int32(item))
		it.host = int32(host)
		it.Need.Cores = cluster.CoresBeside(it.cores, b.capacity[host].Cores)
	})
	if g := b.items[item].Rules.Group; g != "" {
		b.recountGroup(g, host)
	}
}

// Take removes an item from its host.
func (b *Model) Take(item int) {
	host := int(b.items[item].host)
	b.update(item, host, func(it *Item) {
		b.free[host] = b.free[host].Add(it.Need)
		b.use[host] -= it.use
		i := slices.Index(b.hostItems[host], int32(item))
		b.hostItems[host] = slices.Delete(b.hostItems[host], i, i+1)
		it.host = -1
	})
	if g := b.items[item].Rules.Group; g != "" {
		b.recountGroup(g, host)
	}
}

// update calls do and keeps the values derived from the host's items current.
func (b *Model) update(item, host int, do func(*Item)) {
	if len(b.hostItems[host]) > 0 {
		b.used--
		b.usable -= b.usableCPU(host)
	}
	do(&b.items[item])
	b.waste[host] = b.wasteTable.waste(&b.free[host])
	if len(b.hostItems[host]) > 0 {
		b.used++
		b.usable += b.usableCPU(host)
	}
}

// recountGroup recounts the members of a group on a host and in its zone.
func (b *Model) recountGroup(name string, host int) {
	g := b.groups[name]
	if g == nil {
		g = &groupTally{onHost: map[int]cluster.Tally{}, inZone: map[int]cluster.Tally{}}
		b.groups[name] = g
	}
	before := g.onHost[host]
	var now cluster.Tally
	for _, i := range b.hostItems[host] {
		if r := b.items[i].Rules; r.Group == name {
			now = now.Add(r.MaxPerHost)
		}
	}
	if now.Count == 0 {
		delete(g.onHost, host)
	} else {
		g.onHost[host] = now
	}
	z := b.zone[host]
	zone := g.inZone[z]
	zone.Count += now.Count - before.Count
	if g.zoneLimited = g.zoneLimited || b.zoneLimit(name, host) > 0; g.zoneLimited {
		zone.Max = 0
		for h := range g.onHost {
			if limit := b.zoneLimit(name, h); b.zone[h] == z && limit > 0 && (zone.Max == 0 || limit < zone.Max) {
				zone.Max = limit
			}
		}
	}
	g.inZone[z] = zone
}

// zoneLimit returns the lowest per-zone limit among a host's members of a group, or 0.
func (b *Model) zoneLimit(name string, host int) (limit int) {
	for _, i := range b.hostItems[host] {
		if r := b.items[i].Rules; r.Group == name && r.MaxPerZone > 0 && (limit == 0 || r.MaxPerZone < limit) {
			limit = r.MaxPerZone
		}
	}
	return limit
}

// groupAllows reports whether the limits of a container's group allow it on a host.
func (b *Model) groupAllows(r *cluster.Rules, host int) bool {
	g := b.groups[r.Group]
	return r.Group == "" || g == nil || g.onHost[host].Takes(r.MaxPerHost) && g.inZone[b.zone[host]].Takes(r.MaxPerZone)
}

// eligibleHosts returns the hosts that satisfy the constraints, or nil for all hosts.
func (b *Model) eligibleHosts(r *cluster.Rules) []bool {
	if len(r.Constraints) == 0 && r.Pinned == "" {
		return nil
	}
	var key strings.Builder
	key.WriteString(r.Pinned)
	for _, c := range r.Constraints {
		key.WriteByte(' ')
		key.WriteString(c.String())
	}
	ok := b.allowed[key.String()]
	if ok == nil {
		ok = make([]bool, len(b.hosts))
		for i, h := range b.hosts {
			ok[i] = r.Bars(h) == ""
		}
		b.allowed[key.String()] = ok
	}
	return ok
}

// Check returns why an unplaced item cannot go on a host, or "". It uses the same predicate as the state.
func (b *Model) Check(item, host int) string {
	if b.unavailable[host] != "" {
		return "is " + b.unavailable[host]
	}
	it := &b.items[item]
	return cluster.Admit(b.candidate(it.Rules, host), it.Rules, it.Need)
}

func (b *Model) candidate(r *cluster.Rules, host int) cluster.Site {
	site := cluster.Site{Host: b.hosts[host], Free: b.free[host]}
	if g := b.groups[r.Group]; r.Group != "" && g != nil {
		site.OnHost, site.InZone = g.onHost[host], g.inZone[b.zone[host]]
	}
	return site
}

// byRank orders hosts by their tie-breaking rank.
func (b *Model) byRank(x, y int) int { return cmp.Compare(b.rank[x], b.rank[y]) }
