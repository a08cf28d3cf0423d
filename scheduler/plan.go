package scheduler

import (
	"fmt"
	"slices"
	"strings"

	"github.com/vzcluster/vzcluster/cluster"
)

// Plan is an ordered list of moves. No host is overcommitted at any step if the moves run in order, or as
// ConcurrencyLimits allows.
type Plan struct {
	Moves    []cluster.Move
	Standbys []cluster.StandbyMove // carried out after the moves
	Freed    []string              // hosts that the plan empties
	// of a consolidation: the cost of the hosts that it saves, in percentage points of an average host
	Gain     float64
	Unplaced []Unplaced
	Kept     []string // containers or hosts that the plan skips, with reasons
	Why      string   // one-sentence summary, or why there is nothing to do
}

// Empty reports whether the plan has nothing to do.
func (p Plan) Empty() bool { return len(p.Moves)+len(p.Standbys) == 0 }

// Unplaced is a container for which a plan found no target.
type Unplaced struct {
	Container int
	Name      string
	Why       string
}

// Drain plans to migrate every container off a host, largest first, each by its own policy. If some do not fit, it
// packs them tightly instead, and lists those that still do not fit. If the policy requires surviving a host loss,
// every move preserves that. The standbys on the host get the capacity that is left, and are removed if there is none.
// Containers stay within their CPU class, unless the snapshot allows restarts and more of them can leave that way.
func Drain(snap Snapshot, host string) Plan {
	return snap.restartIfBetter(
		func(s Snapshot) Plan { return drain(s, host) },
		func(with, without Plan) bool { return len(with.Unplaced) < len(without.Unplaced) },
	)
}

// drain keeps the headroom of the other hosts' memory, unless more containers can leave without it.
func drain(snap Snapshot, host string) Plan {
	plan := drainAll(snap, host)
	if len(plan.Unplaced) == 0 || !snap.Policy.OvercommitsMemory() {
		return plan
	}
	snap.useHeadroom = true
	if tight := drainAll(snap, host); len(tight.Unplaced) < len(plan.Unplaced) {
		return tight
	}
	return plan
}

func drainAll(snap Snapshot, host string) Plan {
	var plan Plan
	at := slices.IndexFunc(snap.Hosts, func(h HostView) bool { return h.Name == host })
	if at < 0 {
		plan.Why = fmt.Sprintf("there is no host named %s", host)
		return plan
	}
	now := snap
	for { // a departed container may have blocked another member of its group
		moves, left := drainOnce(now, host)
		plan.Moves = append(plan.Moves, moves...)
		plan.Unplaced = left
		if len(moves) == 0 || len(left) == 0 {
			break
		}
		now = now.after(moves)
	}
	var stay []Unplaced
	plan.Standbys, stay = replaceStandbys(snap, plan.Moves, host)
	plan.Unplaced = append(plan.Unplaced, stay...)
	for _, u := range plan.Unplaced {
		plan.Kept = append(plan.Kept, describeKept(u.Name, host, u.Why))
	}
	plan.Kept = limitKept(plan.Kept)
	switch {
	case len(plan.Unplaced) > 0:
		plan.Why = fmt.Sprintf("%s cannot be emptied: %s must stay: %s", host, plural(len(plan.Unplaced), "container"),
			describeUnplaced(plan.Unplaced))
		needsRestart := func(u Unplaced) bool { return strings.Contains(u.Why, needsRestartFor) }
		if slices.ContainsFunc(plan.Unplaced, needsRestart) {
			plan.Why += "; --offline allows restarts"
		}
	case plan.Empty():
		plan.Why = host + " has no containers"
	case !totalNeed(slices.Concat(snap.containersOn(host), snap.standbysOn(host))).Fits(snap.Hosts[at].Reserved):
		plan.Why = fmt.Sprintf("%s will not be empty: a migration to it is in progress", host)
	default:
		plan.Freed = []string{host}
		plan.Why = fmt.Sprintf("emptying %s takes %s", host, plural(len(plan.Moves), "migration"))
	}
	plan.Why += describeStandbys(plan.Standbys)
	return plan
}

// drainOnce plans the moves that are possible now, and returns the containers that remain.
func drainOnce(snap Snapshot, host string) (moves []cluster.Move, left []Unplaced) {
	p := newPlanner(snap)
	src := p.model.Find(host)
	var moving []int
	var stay []Unplaced
	for _, i := range p.model.largestFirst(p.containers, src) {
		c := p.containers[i]
		why := snap.moveBlocker(c)
		if why == "" && stuck(p.model.unavailable[src]) {
			why = host + " is " + p.model.unavailable[src]
		}
		if why != "" {
			stay = append(stay, Unplaced{c.ID, c.Name, why})
			continue
		}
		moving = append(moving, i)
	}
	moves, left = p.markDrained(src).spread(src, moving)
	if len(left) > 0 {
		if packed, still := newPlanner(snap).markDrained(src).packTightly(src, moving); len(still) < len(left) {
			moves = packed
			left = still
		}
	}
	return moves, append(stay, left...)
}

// maxUnplacedListed limits the number of containers in one sentence.
const maxUnplacedListed = 10

// describeUnplaced lists containers with their reasons.
func describeUnplaced(left []Unplaced) string {
	var parts []string
	for _, u := range left[:min(len(left), maxUnplacedListed)] {
		parts = append(parts, u.Name+": "+u.Why)
	}
	if more := len(left) - maxUnplacedListed; more > 0 {
		parts = append(parts, fmt.Sprintf("and %d more", more))
	}
	return strings.Join(parts, "; ")
}

// markDrained makes a host unavailable, also as a failover target.
func (p *planner) markDrained(host int) *planner {
	if p.model.unavailable[host] == "" {
		p.model.unavailable[host] = "drained"
	}
	p.model.trackSurvival()
	return p
}

// DescribeUnplaced lists the unplaced containers with their reasons.
func (p Plan) DescribeUnplaced() string { return describeUnplaced(p.Unplaced) }

// spread places the containers in order as if each were new.
func (p *planner) spread(src int, moving []int) (moves []cluster.Move, left []Unplaced) {
	views := p.snap.sortedHosts()
	for i := range views {
		views[i].HasTemplate = false // refers to another template
	}
	host := p.model.Name(src)
	for _, i := range moving {
		c := p.containers[i]
		p.model.unassign(i)
		req := Request{
			Need: p.model.items[i].Need, Rules: c.PlacementRules(), Exclude: host, HA: c.HighlyAvailable(),
			cores: p.model.items[i].cores, class: p.model.items[i].class,
		}
		req.migrate(&p.snap, &c)
		d := place(p.model, views, req)
		if d.Host == "" {
			p.model.assign(i, src)
			left = append(left, Unplaced{c.ID, c.Name, d.Why})
			continue
		}
		to := p.model.Find(d.Host)
		p.model.assign(i, to)
		moves = append(moves, p.move(Step{i, src, to}, fmt.Sprintf("to drain %s: %s", host, d.Why), 0))
	}
	return moves, left
}

// packTightly packs the containers onto the other hosts. It skips moves that make a host loss harder to survive.
func (p *planner) packTightly(src int, moving []int) (moves []cluster.Move, left []Unplaced) {
	if !pack(p.model, moving, func(h int) bool { return h != src }) {
		for _, i := range moving {
			left = append(left, Unplaced{p.containers[i].ID, p.containers[i].Name, "no packing was found"})
		}
		return nil, left
	}
	to := make([]int, len(moving))
	for k, i := range moving {
		to[k] = p.model.Host(i)
	}
	for _, i := range moving {
		p.model.Take(i)
		p.model.Put(i, src)
	}
	for k, i := range moving {
		c := p.containers[i]
		s := Step{i, src, to[k]}
		if !p.model.tryMove(i, to[k]) {
			left = append(left, Unplaced{c.ID, c.Name, p.whyStuck(s)})
			continue
		}
		moves = append(moves, p.move(s,
			fmt.Sprintf("to drain %s: everything on it fits elsewhere only if %s goes to %s", p.model.Name(src), c.Name,
				p.model.Name(to[k])), 0))
	}
	return moves, left
}

// largestFirst lists a host's items, largest first.
func (m *Model) largestFirst(cs []cluster.Container, host int) []int {
	var is []int
	for _, i := range m.hostItems[host] {
		is = append(is, int(i))
	}
	slices.SortFunc(is, func(x, y int) int { return largerFirst(cs[x], cs[y]) })
	return is
}

func totalNeed(cs []cluster.Container) (r cluster.Resources) {
	for _, c := range cs {
		r = r.Add(c.Need())
	}
	return r
}
