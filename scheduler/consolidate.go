package scheduler

import (
	"cmp"
	"fmt"
	"maps"
	"math/bits"
	"slices"
	"strings"

	"github.com/vzcluster/vzcluster/cluster"
)

// exactHosts is the largest number of hosts for which every subset is tried. Larger clusters use a heuristic.
const exactHosts = 10

// Consolidate plans to empty as many hosts as possible, up to limit (0: no limit), while migrating as little memory as
// possible. Containers migrate only from emptied hosts to hosts that stay in use, and planning repeats while that frees
// more. A host stays in use if it is down or has a container that cannot be migrated now. A cordoned host can be
// emptied but receives nothing.
//
// If the policy requires surviving a host loss, that must hold without the emptied hosts. Busy containers are not
// combined beyond a host's cores. A host is freed only if its standbys fit elsewhere, apart from their containers.
func Consolidate(snap Snapshot, limit int) Plan {
	snap.keepApart = true
	return snap.extractStandbys(consolidateAtPeak(snap.withStandbysAsContainers(), limit))
}

func consolidateAtPeak(snap Snapshot, limit int) Plan {
	peak, differs := snap.atPeak()
	if !differs {
		return consolidate(snap, limit)
	}
	plan := Plan{}
	if !snap.Policy.Survive { // survival must be checked against real reservations at each step
		plan = consolidate(peak, limit)
	}
	if len(plan.Moves) > 0 {
		return plan
	}
	plan = consolidate(snap, limit)
	if len(plan.Moves) > 0 && peak.after(plan.Moves).overloaded(plan.Moves) {
		plan = Plan{Kept: plan.Kept, Why: fmt.Sprintf("%s could be freed based on reservations, but at peak load the containers would use more than "+
			"%.0f%% of the cores of a host, or all of its memory", joinNames(plan.Freed), maxPeakShare*100)}
	}
	return plan
}

func consolidate(snap Snapshot, limit int) Plan {
	var first *consolidation
	freed := 0
	moves := snap.planUntilStable(func(s Snapshot) []cluster.Move {
		if limit > 0 && freed >= limit {
			return nil
		}
		c := newConsolidation(s, max(limit-freed, 0))
		if first == nil {
			first = c
		}
		moves, n := c.moves()
		freed += n
		return moves
	})
	if len(moves) == 0 {
		return Plan{Why: first.explainNoPlan(), Kept: first.kept}
	}
	return first.plan(moves)
}

func newConsolidation(snap Snapshot, limit int) *consolidation {
	c := &consolidation{planner: newPlanner(snap), limit: limit, on: map[string][]cluster.Container{}, index: map[int]int{}}
	for i := range c.containers {
		c.index[c.containers[i].ID] = i
	}
	if snap.Policy.Survive {
		c.before = newSurvival(c.model)
	}
	for _, h := range snap.sortedHosts() {
		c.on[h.Name] = snap.containersOn(h.Name)
		if why := c.blocker(h); why == "" {
			c.freeable = append(c.freeable, h.Name)
			if len(c.on[h.Name]) == 0 {
				c.empty++
			}
		} else {
			c.kept = append(c.kept, why)
		}
	}
	return c
}

// moves frees as many hosts as possible and returns their number.
func (c *consolidation) moves() (moves []cluster.Move, freed int) {
	if len(c.freeable) <= exactHosts {
		if best := c.exact(); best != nil {
			return c.movesOf(*best), len(best.freed)
		}
		return nil, 0
	}
	return c.compact()
}

type consolidation struct {
	*planner
	index    map[int]int // CTID to item index
	before   *survival   // failover state before the plan; nil if not required
	unsafe   bool        // fewer hosts would suffice, but would not survive a host loss
	limit    int
	on       map[string][]cluster.Container
	freeable []string // hosts that are or can become empty
	empty    int      // number of freeable hosts that are already empty
	kept     []string // why the others are not freeable
}

// choice is a set of hosts to empty, with the moves that empty them.
type choice struct {
	hosts []string
	freed []string // hosts that are not empty yet
	items []cluster.Container
	steps []Step
}

// blocker returns why a host cannot be emptied, or "".
func (c *consolidation) blocker(h HostView) string {
	if stuck(h.unavailable()) {
		return h.Name + " is " + h.unavailable()
	}
	if h.RecentlyOpened && len(c.on[h.Name]) > 0 {
		return h.Name + " was uncordoned or woken too recently"
	}
	for _, ct := range c.on[h.Name] {
		if why := c.snap.autoMoveBlocker(ct); why != "" {
			return fmt.Sprintf("%s holds %s: %s", h.Name, ct.Name, why)
		}
	}
	if !totalNeed(c.on[h.Name]).Fits(h.Reserved) {
		return "a migration to " + h.Name + " is in progress"
	}
	if cost := c.price(c.on[h.Name]); cost > hostValue-c.snap.minGain() {
		return fmt.Sprintf("freeing %s costs more than it gains: the migrations cost %.0f points and a free host gains %.0f", h.Name, cost, float64(hostValue))
	}
	return ""
}

// hostValue is the gain from freeing a host, in percentage points.
const hostValue = 100

func (c *consolidation) price(all []cluster.Container) (sum float64) {
	for _, ct := range all {
		sum += price(c.snap.cost(ct))
	}
	return sum
}

// survivable reports whether no host loss is harder to survive than before, not counting empty hosts.
func (c *consolidation) survivable() bool {
	if c.before == nil {
		return true
	}
	var unavailable []int
	for h := range c.model.hosts {
		if len(c.model.hostItems[h]) == 0 && c.model.unavailable[h] == "" {
			unavailable = append(unavailable, h)
			c.model.unavailable[h] = "free"
		}
	}
	after, ok := newSurvival(c.model), true
	for h := range c.model.hosts {
		ok = ok && after.lost[h] <= c.before.lost[h]
	}
	for _, h := range unavailable {
		c.model.unavailable[h] = ""
	}
	c.unsafe = c.unsafe || !ok
	return ok
}

// newChoice returns the choice that empties the hosts.
func (c *consolidation) newChoice(hosts []string) choice {
	ch := choice{hosts: hosts}
	for _, h := range hosts {
		if len(c.on[h]) > 0 {
			ch.freed = append(ch.freed, h)
			ch.items = append(ch.items, c.on[h]...)
		}
	}
	slices.SortFunc(ch.items, largerFirst)
	return ch
}

// useful reports whether a choice frees a host and respects the limit.
func (c *consolidation) useful(ch choice) bool {
	return len(ch.hosts) > c.empty && (c.limit <= 0 || len(ch.freed) <= c.limit)
}

// pack finds targets and an order for the moves of a choice.
func (c *consolidation) pack(ch *choice) bool {
	skip := map[string]bool{}
	for _, h := range ch.hosts {
		skip[h] = true
	}
	items := make([]int, len(ch.items))
	for i, ct := range ch.items {
		items[i] = c.index[ct.ID]
	}
	if !pack(c.model, items, func(h int) bool { return !skip[c.model.Name(h)] }) {
		return false
	}
	ok := c.survivable()
	pending := make([]Step, len(items))
	for k, i := range items {
		pending[k] = Step{i, c.model.Find(ch.items[k].Host), c.model.Host(i)}
		c.model.Take(i)
		c.model.Put(i, pending[k].From)
	}
	return ok && c.order(ch, pending)
}

// order sorts a choice's moves so that each is feasible and survivable. It goes host by host if possible, so that a
// plan stopped halfway has still emptied some hosts.
func (c *consolidation) order(ch *choice, pending []Step) bool {
	slices.SortStableFunc(pending, func(x, y Step) int { return c.byCost(c.model.Name(x.From), c.model.Name(y.From)) })
	c.model.trackSurvival()
	defer func() { c.model.survival = nil }()
	steps, stuck := orderSteps(c.model, pending)
	c.model.Undo(steps)
	ch.steps = steps
	return len(stuck) == 0 && len(steps) == len(pending)
}

// exact tries every subset of hosts, preferring more hosts and then less memory to migrate.
func (c *consolidation) exact() *choice {
	var choices []choice
	for set := uint(1); set < 1<<len(c.freeable); set++ {
		hosts := make([]string, 0, bits.OnesCount(set))
		for i, h := range c.freeable {
			if set&(1<<i) != 0 {
				hosts = append(hosts, h)
			}
		}
		if ch := c.newChoice(hosts); c.useful(ch) {
			choices = append(choices, ch)
		}
	}
	slices.SortFunc(choices, func(a, b choice) int {
		return cmp.Or(cmp.Compare(len(b.hosts), len(a.hosts)), cmp.Compare(totalNeed(a.items).RAM, totalNeed(b.items).RAM),
			cmp.Compare(len(a.items), len(b.items)), slices.Compare(a.hosts, b.hosts))
	})
	for i := range choices {
		if c.pack(&choices[i]) {
			return &choices[i]
		}
	}
	return nil
}

// compact plans for clusters that are too large for exact.
func (c *consolidation) compact() (moves []cluster.Move, freed int) {
	bounds := Compaction{Keep: func(h int) bool { return !slices.Contains(c.freeable, c.model.Name(h)) }, MaxHosts: c.limit}
	if c.before != nil {
		bounds.Safe = c.survivable
	}
	steps := Compact(c.model, bounds)
	for _, s := range steps {
		ct := c.containers[s.Item]
		why := c.why(ct, c.model.Name(s.To))
		if len(c.model.hostItems[s.From]) > 0 {
			why = fmt.Sprintf("%s frees capacity on %s for containers from an emptied host", ct.Name, c.model.Name(s.From))
		}
		moves = append(moves, c.move(s, why, c.gain(ct, s)))
	}
	return moves, len(c.freed())
}

// gain returns a move's share of hostValue.
func (c *consolidation) gain(ct cluster.Container, s Step) float64 {
	if len(c.model.hostItems[s.From]) > 0 {
		return 0
	}
	return hostValue / float64(max(len(c.on[ct.Host]), 1))
}

// freed returns the hosts that the plan has emptied.
func (c *consolidation) freed() (names []string) {
	for h := range c.model.hosts {
		if name := c.model.Name(h); len(c.model.hostItems[h]) == 0 && len(c.on[name]) > 0 {
			names = append(names, name)
		}
	}
	slices.Sort(names)
	return names
}

// movesOf returns the moves of a choice.
func (c *consolidation) movesOf(ch choice) []cluster.Move {
	moves := make([]cluster.Move, len(ch.steps))
	for k, s := range ch.steps {
		ct := c.containers[s.Item]
		moves[k] = c.move(s, c.why(ct, c.model.Name(s.To)), hostValue/float64(len(c.on[ct.Host])))
	}
	return moves
}

// plan builds the Plan for moves that start from the original snapshot.
func (c *consolidation) plan(moves []cluster.Move) Plan {
	end := newConsolidation(c.snap.after(moves), 0)
	end.on = c.on
	var bytes int64
	receivers, migrations := map[string]bool{}, 0
	for _, m := range moves {
		if ct := c.containers[c.index[m.Container]]; !isStandby(ct) {
			bytes += ct.Limits.RAM
			receivers[m.To] = true
			migrations++
		}
	}
	plan := Plan{Moves: moves, Freed: end.freed(), Kept: c.kept}
	plan.Why = fmt.Sprintf("%s can be freed by %s (%s of memory) to %s", joinNames(plan.Freed), plural(migrations, "move"),
		cluster.Bytes(bytes), joinNames(slices.Sorted(maps.Keys(receivers))))
	if len(receivers) == 0 {
		plan.Why = joinNames(plan.Freed) + " can be freed without a migration"
	}
	return plan
}

func (c *consolidation) why(ct cluster.Container, to string) string {
	if isStandby(ct) {
		return fmt.Sprintf("%s can be freed; %s goes to %s", ct.Host, ct.Name, to)
	}
	all := slices.DeleteFunc(slices.Clone(c.on[ct.Host]), isStandby)
	return fmt.Sprintf("%s can be freed: its %s (%s of memory) fit elsewhere; %s goes to %s", ct.Host,
		plural(len(all), "container"), cluster.Bytes(totalNeed(all).RAM), ct.Name, to)
}

func (c *consolidation) byCost(a, b string) int {
	return cmp.Or(cmp.Compare(totalNeed(c.on[a]).RAM, totalNeed(c.on[b]).RAM), strings.Compare(a, b))
}

// explainNoPlan explains why no host can be freed.
func (c *consolidation) explainNoPlan() string {
	why := "no host can be freed"
	if len(c.freeable) > c.empty {
		why += ": the containers of any one host do not fit on the others"
		if slices.ContainsFunc(c.containers, isStandby) {
			why += ", apart from their standbys"
		}
		if c.unsafe {
			why += " with enough spare capacity to survive a host loss"
		}
	}
	if len(c.kept) > 0 {
		why += "; " + strings.Join(c.kept, "; ")
	}
	if len(c.freeable) == c.empty && len(c.kept) == 0 {
		why += ": none has containers"
	}
	return why
}
