package scheduler

import (
	"cmp"
	"fmt"
	"math"
	"slices"

	"github.com/vzcluster/vzcluster/cluster"
)

// Preemption is a plan that frees capacity for a container that fits nowhere.
type Preemption struct {
	Plan
	Host string // where the container then fits; empty: preemption is impossible
}

// Limits on the moves for one container, and on the victim sets examined.
const (
	maxPreemptMoves = 16
	preemptBudget   = 20_000
)

// Preempt plans to migrate lower-priority containers so that the requested one fits. It minimizes the number of moves,
// then their cost, and plans nothing if the container already fits. It skips containers that optional plans must not
// migrate. It stops a container for the migration only if the request allows that and there is no other way.
func Preempt(snap Snapshot, req Request) Preemption {
	p := NewPreempter(snap)
	if d := p.Place(req); d.Host != "" {
		return Preemption{Host: d.Host, Plan: Plan{Why: "no migration is needed: " + d.Why}}
	}
	return p.Preempt(req)
}

// Preempter is a Placer that can also preempt. Callers must not call Set on it.
type Preempter struct {
	Placer
	snap       Snapshot
	containers []cluster.Container // indexed like the model's items
}

// NewPreempter returns a Preempter for the snapshot.
func NewPreempter(snap Snapshot) *Preempter {
	snap.keepApart = true
	m, cs := snap.model()
	m.trackSurvival()
	return &Preempter{
		Placer{
			model: m, views: snap.sortedHosts(), learned: snap.usesPack(), policy: snap.Policy, items: map[int]int{},
		}, snap, cs,
	}
}

// Preempt plans a preemption for a container for which Place found no host. On success it applies the moves and the
// placement to the model.
func (p *Preempter) Preempt(req Request) Preemption {
	r := &preemptSearch{
		model: p.model, snap: p.snap, containers: p.containers, req: req, movable: make([]bool, len(p.containers)),
	}
	lower, why := r.markMovable(false)
	if lower == 0 {
		return Preemption{Plan: Plan{Why: "there are no lower-priority containers to migrate"}}
	}
	r.search()
	if r.best == nil && req.Rules.Preempt == cluster.PreemptOffline {
		_, why = r.markMovable(true)
		r.search()
	}
	if r.best == nil {
		if why != "" {
			why = "; " + why
		}
		return Preemption{
			Plan: Plan{Why: fmt.Sprintf("migrating lower-priority containers (%s) would not free enough capacity%s",
				plural(lower, "container"), why)},
		}
	}
	for _, s := range r.best.steps {
		r.model.unassign(s.Item)
		r.model.assign(s.Item, s.To)
	}
	r.model.assign(r.item, r.best.host)
	return r.plan()
}

// preemptSearch searches for the best set of victims.
type preemptSearch struct {
	model      *Model
	snap       Snapshot
	containers []cluster.Container
	req        Request
	item       int    // the container to place
	movable    []bool // by item: may be migrated
	budget     int
	best       *preemptChoice
}

// preemptChoice is a host and the moves that free enough capacity on it.
type preemptChoice struct {
	host  int
	steps []Step
	cost  int64
}

// markMovable marks the possible victims. It returns the number of lower-priority containers, and why the first
// excluded one cannot be migrated.
func (r *preemptSearch) markMovable(offline bool) (lower int, why string) {
	for i := range r.containers {
		c := r.containers[i]
		if r.model.Host(i) < 0 || c.Rules.Priority >= r.req.Rules.Priority {
			continue
		}
		lower++
		if offline {
			c.Preflight = nil
			c.Rules.MaxDowntimeMS = 0
		}
		blocker := r.snap.autoMoveBlocker(c)
		if c.InTrash() {
			blocker = "it is in the trash"
		}
		if blocker == "" && stuck(r.model.unavailable[r.model.Host(i)]) {
			blocker = c.Host + " is " + r.model.unavailable[r.model.Host(i)]
		}
		r.movable[i] = blocker == ""
		if blocker != "" && why == "" {
			why = fmt.Sprintf("%s must stay: %s", c.Name, blocker)
		}
	}
	return lower, why
}

// search tries the hosts, starting with those that need the fewest moves.
func (r *preemptSearch) search() {
	r.item = r.model.Add(Item{Need: r.req.Need, Rules: &r.req.Rules})
	r.budget = preemptBudget
	type candidate struct{ host, least int }
	var hosts []candidate
	for h := range r.model.hosts {
		if !r.mayTake(h) {
			continue
		}
		if least := r.minVictims(r.victims(h), r.shortfall(h)); least <= maxPreemptMoves {
			hosts = append(hosts, candidate{h, max(least, 1)})
		}
	}
	slices.SortFunc(hosts, func(x, y candidate) int {
		return cmp.Or(cmp.Compare(x.least, y.least), r.model.byRank(x.host, y.host))
	})
	for _, c := range hosts {
		if r.best != nil && c.least > len(r.best.steps) {
			break
		}
		victims := r.victims(c.host)
		r.greedy(c.host, victims)
		for k := c.least; k <= min(len(victims), maxPreemptMoves) && r.budget > 0; k++ {
			if r.best != nil && k > len(r.best.steps) {
				break
			}
			r.exact(c.host, victims, nil, k, r.shortfall(c.host), 0)
		}
	}
}

// mayTake reports whether a host could take the request if other containers left it.
func (r *preemptSearch) mayTake(host int) bool {
	m := r.model
	if m.unavailable[host] != "" || m.Name(host) == r.req.Exclude {
		return false
	}
	if r.req.Pin != "" && m.Name(host) != r.req.Pin {
		return false
	}
	if r.req.Rules.HostViolation(m.hosts[host]) != "" || m.hosts[host].StorageViolation(r.req.Need.Pools) != "" {
		return false
	}
	return m.capacity[host].Fits(cluster.Resources{Cores: r.req.Need.Cores})
}

// victims returns the movable containers of a host, cheapest first.
func (r *preemptSearch) victims(host int) []int {
	var is []int
	for _, i := range r.model.hostItems[host] {
		if int(i) < len(r.movable) && r.movable[i] {
			is = append(is, int(i))
		}
	}
	slices.SortFunc(is, func(x, y int) int { return cmp.Or(cmp.Compare(r.cost(x), r.cost(y)), cmp.Compare(x, y)) })
	return is
}

// cost returns the bytes that migrating a container copies.
func (r *preemptSearch) cost(i int) int64 { return r.snap.Cost(&r.containers[i], "").Bytes }

// shortfall returns the resources that a host lacks for the request. Negative values are a surplus.
func (r *preemptSearch) shortfall(host int) resourceVector {
	return r.vectorOf(r.req.Need.Sub(r.model.free[host]))
}

// resourceVector is cluster.Resources as an array, for loops.
type resourceVector [7]int64

// vectorOf converts resources. The last element sums the storage pools that the request needs.
func (r *preemptSearch) vectorOf(of cluster.Resources) resourceVector {
	var pools int64
	for name := range r.req.Need.Pools.All() {
		pools += max(of.Pools.In(name), 0)
	}
	return resourceVector{of.MilliCPU, of.RAM, of.Disk, int64(of.Network), of.Containers, of.Guaranteed, pools}
}

func (p resourceVector) covered() bool {
	return !slices.ContainsFunc(p[:], func(n int64) bool { return n > 0 })
}

func (p resourceVector) sub(o resourceVector) resourceVector {
	for i := range p {
		p[i] -= o[i]
	}
	return p
}

// minVictims returns a lower bound on the victims needed to cover the shortfall, or math.MaxInt if all of them are not
// enough.
func (r *preemptSearch) minVictims(victims []int, shortfall resourceVector) (limit int) {
	for k, n := range shortfall {
		if n <= 0 {
			continue
		}
		gives := make([]int64, len(victims))
		for i, v := range victims {
			gives[i] = r.vectorOf(r.model.items[v].Need)[k]
		}
		slices.SortFunc(gives, func(x, y int64) int { return cmp.Compare(y, x) })
		taken := 0
		for n > 0 && taken < len(gives) {
			n -= gives[taken]
			taken++
		}
		if n > 0 {
			return math.MaxInt
		}
		limit = max(limit, taken)
	}
	return limit
}

// exact tries all sets of k more victims that cover the shortfall.
func (r *preemptSearch) exact(host int, left, chosen []int, k int, shortfall resourceVector, cost int64) {
	if k == 0 {
		if shortfall.covered() {
			r.try(host, chosen)
		}
		return
	}
	for n, v := range left {
		more := cost + r.cost(v)
		r.budget--
		if r.budget < 0 || len(left)-n < k || !r.cheaper(len(chosen)+k, more) {
			return // later victims cost at least as much
		}
		rest := shortfall.sub(r.vectorOf(r.model.items[v].Need))
		if r.minVictims(left[n+1:], rest) <= k-1 {
			r.exact(host, left[n+1:], append(slices.Clip(chosen), v), k-1, rest, more)
		}
	}
}

// greedy removes the most helpful victim until the container fits, then restores unnecessary victims.
func (r *preemptSearch) greedy(host int, victims []int) {
	var chosen []int
	for r.model.Check(r.item, host) != "" && len(chosen) < len(victims) && len(chosen) < maxPreemptMoves {
		best := -1
		limit := -1.0
		for _, v := range victims {
			if gain := r.gain(v, host); !slices.Contains(chosen, v) && gain > limit {
				best = v
				limit = gain
			}
		}
		chosen = append(chosen, best)
		r.model.Take(best)
	}
	for _, v := range slices.Clone(chosen) {
		r.model.Put(v, host)
		if r.model.Check(r.item, host) == "" {
			chosen = slices.DeleteFunc(chosen, func(x int) bool { return x == v })
			continue
		}
		r.model.Take(v)
	}
	for _, v := range chosen {
		r.model.Put(v, host)
	}
	if len(chosen) > 0 {
		r.try(host, chosen)
	}
}

// gain returns the share of the shortfall that a victim covers, summed over resources. A member of the same group gets
// a bonus if the group limit blocks the request.
func (r *preemptSearch) gain(v, host int) (sum float64) {
	shortfall := r.shortfall(host)
	gives := r.vectorOf(r.model.items[v].Need)
	for k, n := range shortfall {
		if n > 0 {
			sum += float64(min(gives[k], n)) / float64(n)
		}
	}
	if r.model.items[v].Rules.Group == r.req.Rules.Group && !r.model.groupAllows(&r.req.Rules, host) {
		sum += float64(len(shortfall))
	}
	return sum
}

// cheaper reports whether this number of moves and cost beat the best choice so far.
func (r *preemptSearch) cheaper(moves int, cost int64) bool {
	if r.best == nil {
		return true
	}
	if moves != len(r.best.steps) {
		return moves < len(r.best.steps)
	}
	return cost < r.best.cost
}

// try finds targets for the chosen victims and records the result if it is the best. It leaves the model unchanged.
func (r *preemptSearch) try(host int, chosen []int) {
	steps, ok := r.relocate(host, chosen)
	if ok && r.model.Check(r.item, host) == "" && r.survivable(host) {
		var cost int64
		for _, s := range steps {
			cost += r.cost(s.Item)
		}
		if len(steps) <= maxPreemptMoves && r.cheaper(len(steps), cost) {
			r.best = &preemptChoice{host, steps, cost}
		}
	}
	r.model.Undo(steps)
}

// survivable reports whether placing the container makes no host loss harder to survive.
func (r *preemptSearch) survivable(host int) bool {
	if r.model.survival == nil {
		return true
	}
	r.budget -= len(r.model.hosts)
	r.model.Put(r.item, host)
	after := newSurvival(r.model)
	r.model.Take(r.item)
	for h, lost := range after.lost {
		if lost > r.model.survival.lost[h] {
			return false
		}
	}
	return true
}

// relocate moves the chosen victims off a host, largest first. It tries the best host for each, then tight packing,
// then displacing one more container.
func (r *preemptSearch) relocate(host int, chosen []int) ([]Step, bool) {
	items := slices.Clone(chosen)
	slices.SortFunc(items, r.model.bySize)
	if steps, ok := r.moveEach(items, host, nil); ok {
		return steps, true
	}
	if pack(r.model, items, func(h int) bool { return h != host }) {
		steps := make([]Step, len(items))
		for k, i := range items {
			steps[k] = Step{i, host, r.model.Host(i)}
		}
		return steps, true
	}
	return r.moveEach(items, host, r.displace)
}

// moveEach moves the items in order. If displace is not nil, it frees capacity for an item that fits nowhere.
func (r *preemptSearch) moveEach(
	items []int, host int, displace func(v, host int) (Step, bool),
) (steps []Step, ok bool) {
	for _, v := range items {
		r.model.Take(v)
		to := r.model.Choose(v, func(h int) bool { return h == host })
		if to < 0 && displace != nil {
			if s, ok := displace(v, host); ok {
				steps = append(steps, s)
				to = s.From
			}
		}
		if to < 0 {
			r.model.Put(v, host)
			r.model.Undo(steps)
			return nil, false
		}
		r.model.Put(v, to)
		steps = append(steps, Step{v, host, to})
	}
	return steps, true
}

// displace moves one container from a second host to a third, so that the unplaced item v fits on the second.
func (r *preemptSearch) displace(v, host int) (Step, bool) {
	it := &r.model.items[v]
	for h := range r.model.hosts {
		if h == host || r.model.unavailable[h] != "" {
			continue
		}
		if it.Rules.HostViolation(r.model.hosts[h]) != "" || r.model.leavesClass(it, h) {
			continue
		}
		for _, j := range r.victims(h) {
			r.budget--
			if r.budget < 0 {
				return Step{}, false
			}
			if !r.model.free[h].Add(r.model.items[j].Need).Fits(it.Need) {
				continue
			}
			r.model.Take(j)
			to := r.model.Choose(j, func(x int) bool { return x == h || x == host })
			if to >= 0 && r.model.groupAllows(it.Rules, h) {
				r.model.Put(j, to)
				return Step{j, h, to}, true
			}
			r.model.Put(j, h)
		}
	}
	return Step{}, false
}

// plan converts the best choice to a Preemption.
func (r *preemptSearch) plan() Preemption {
	p := Preemption{Host: r.model.Name(r.best.host)}
	var bytes int64
	for _, s := range r.best.steps {
		c := &r.containers[s.Item]
		from := r.model.Name(s.From)
		to := r.model.Name(s.To)
		why := fmt.Sprintf("it frees capacity on %s for a container of priority %d; its own priority is %d", p.Host,
			r.req.Rules.Priority, c.Rules.Priority)
		if from != p.Host {
			why = fmt.Sprintf("it frees capacity on %s for a container that leaves %s; its priority is %d", from,
				p.Host, c.Rules.Priority)
		}
		move := cluster.Move{Container: c.ID, Name: c.Name, From: from, To: to, Why: why, Cost: r.snap.Cost(c, to)}
		if blocker := cmp.Or(c.Immovable(), r.snap.OverBudget(*c)); blocker != "" && c.State == cluster.Running {
			move.Mode = cluster.ModeNearLive
			move.Why = move.Why + "; it is stopped for the migration: " + blocker
		}
		p.Moves = append(p.Moves, move)
		bytes += move.Cost.Bytes
	}
	p.Why = fmt.Sprintf("%s (%s to copy) to free capacity on %s", plural(len(p.Moves), "move"),
		cluster.Bytes(bytes), p.Host)
	return p
}
