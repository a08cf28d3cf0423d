package scheduler

import (
	"cmp"
	"fmt"
	"maps"
	"math"
	"slices"
	"strings"

	"github.com/vzcluster/vzcluster/cluster"
)

// Consolidate plans to lower the cost of the hosts that have containers: their number, or their power draw. It empties
// up to limit hosts (0: no limit), and fills an empty host only if that saves more than the host and the migrations
// cost. Every plan lowers the cost, so plans cannot undo each other. A host stays in use if it is down or has a
// container that cannot be migrated now. A cordoned host can be emptied but receives nothing. Containers in the trash
// stay where they are.
//
// If the policy requires surviving a host loss, that must hold without the emptied hosts. Busy containers are not
// combined beyond a host's cores. A host is freed only if its standbys fit elsewhere, apart from their containers.
func Consolidate(snap Snapshot, limit int) Plan {
	snap.keepApart = true
	plan := snap.withoutTrash().restartIfBetter(
		func(s Snapshot) Plan {
			return s.extractStandbys(consolidateAtPeak(s.withStandbysAsContainers(), limit))
		},
		func(with, without Plan) bool { return with.Gain > without.Gain },
	)
	if plan.Empty() {
		plan.Why += snap.classNote()
	}
	plan.Why += snap.trashNote(plan.Freed)
	return plan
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
		plan = Plan{
			Kept: plan.Kept,
			Why: fmt.Sprintf("%s could be freed based on reservations, but at peak load the containers would use "+
				"more than "+
				"%.0f%% of the cores of a host, or all of its memory", joinNames(plan.Freed), maxPeakShare*100),
		}
	}
	return plan
}

func consolidate(snap Snapshot, limit int) Plan {
	var first *consolidation
	left := compaction{
		hosts: cmp.Or(max(limit, 0), math.MaxInt), moves: cmp.Or(snap.MaxMoves, math.MaxInt), minGain: snap.minGain(),
	}
	moves := snap.planUntilStable(func(s Snapshot) []cluster.Move {
		if left.hosts <= 0 || left.moves <= 0 {
			return nil
		}
		c := newConsolidation(s)
		if first == nil {
			first = c
		}
		steps := c.steps(left)
		left = left.after(c.model, steps)
		return c.movesOf(steps)
	})
	if len(moves) == 0 {
		return Plan{Why: first.explainNoPlan(), Kept: first.kept}
	}
	return first.plan(moves)
}

// consolidation is one round of Consolidate.
type consolidation struct {
	*planner
	before   *survival // failover state before the round; nil if not required
	unsafe   bool      // fewer hosts would suffice, but would not survive a host loss
	cost     int64     // of the hosts in use before the round
	on       [][]int32 // by host: its items before the round
	keep     []bool    // by host: it cannot be emptied
	kept     []string  // the reasons for that
	freeable int       // hosts that are or can become empty
	empty    int       // those of them that are empty
}

func newConsolidation(snap Snapshot) *consolidation {
	c := &consolidation{planner: newPlanner(snap)}
	c.cost = c.model.cost.inUse
	if snap.Policy.Survive {
		c.before = newSurvival(c.model)
	}
	for h, view := range snap.sortedHosts() {
		c.on = append(c.on, slices.Sorted(slices.Values(c.model.hostItems[h])))
		why := c.blocker(h, view)
		c.keep = append(c.keep, why != "")
		if why != "" {
			c.kept = append(c.kept, why)
			continue
		}
		c.freeable++
		if len(c.on[h]) == 0 {
			c.empty++
		}
	}
	return c
}

// steps plans the round within the limits, and applies it to the model.
func (c *consolidation) steps(limits compaction) []Step {
	limits.keep = c.keep
	if c.before != nil {
		limits.survivable = c.survivable
	}
	if c.freeable <= exactHosts {
		if steps, ok := bestSubset(c.model, limits); ok {
			return steps
		}
	}
	if !c.snap.usesPack() {
		c.model.LearnAll()
	}
	return compact(c.model, limits)
}

// blocker returns why a host cannot be emptied, or "".
func (c *consolidation) blocker(host int, h HostView) string {
	if stuck(h.unavailable()) {
		return h.Name + " is " + h.unavailable()
	}
	if h.RecentlyOpened && len(c.on[host]) > 0 {
		return h.Name + " was uncordoned or woken too recently"
	}
	staysOn := c.snap.MustPark && h.Power == ""
	if staysOn && len(c.on[host]) > 0 {
		return h.Name + " has no power method"
	}
	for _, i := range c.model.largestFirst(c.containers, host) {
		if c.model.items[i].fixed {
			return fmt.Sprintf("%s holds %s: %s", h.Name, c.containers[i].Name, c.snap.autoMoveBlocker(c.containers[i]))
		}
	}
	need := c.model.needOn([]int{host})
	if !need.Fits(h.Reserved) {
		return "a migration to " + h.Name + " is in progress"
	}
	cost := c.model.priceToEmpty(host)
	if gain := c.model.cost.points(c.model.cost.of[host]); cost > 0 && cost > gain-c.snap.minGain() {
		return fmt.Sprintf("freeing %s costs more than it gains: "+
			"the migrations cost %.0f points and the free host gains %.0f", h.Name, cost, gain)
	}
	return ""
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
	after := newSurvival(c.model)
	ok := true
	for h := range c.model.hosts {
		ok = ok && after.lost[h] <= c.before.lost[h]
	}
	for _, h := range unavailable {
		c.model.unavailable[h] = ""
	}
	c.unsafe = c.unsafe || !ok
	return ok
}

// movesOf converts the applied steps of the round to moves.
func (c *consolidation) movesOf(steps []Step) (moves []cluster.Move) {
	m := c.model
	for _, s := range steps {
		why := c.why(s)
		gain := m.cost.points(m.cost.of[s.From]) / float64(max(len(c.on[s.From]), 1))
		if len(m.hostItems[s.From]) > 0 {
			why = fmt.Sprintf("%s frees capacity on %s for containers from an emptied host",
				c.containers[s.Item].Name, m.Name(s.From))
			gain = 0
		}
		moves = append(moves, c.move(s, why, gain))
	}
	return moves
}

// plan builds the Plan for moves that start from the snapshot of this round.
func (c *consolidation) plan(moves []cluster.Move) Plan {
	end, _ := c.snap.after(moves).model()
	saved := c.cost - end.cost.inUse
	plan := Plan{Moves: moves, Kept: c.kept, Gain: end.cost.points(saved)}
	for h := range end.hosts {
		if len(end.hostItems[h]) == 0 && len(c.on[h]) > 0 {
			plan.Freed = append(plan.Freed, end.Name(h))
		}
	}
	memory := map[int]int64{}
	for i := range c.containers {
		memory[c.containers[i].ID] = c.containers[i].Limits.RAM
	}
	var bytes int64
	receivers := map[string]bool{}
	migrations := 0
	gross := 0.0
	for _, m := range moves {
		gross += m.Gain
		if m.Container >= 0 { // a standby has a negative CTID
			bytes += memory[m.Container]
			receivers[m.To] = true
			migrations++
		}
	}
	for i := range moves { // the hosts that the plan fills reduce the gain of every move
		moves[i].Gain *= plan.Gain / gross
	}
	plan.Why = fmt.Sprintf("%s can be freed by %s (%s of memory) to %s", joinNames(plan.Freed),
		plural(migrations, "move"),
		cluster.Bytes(bytes), joinNames(slices.Sorted(maps.Keys(receivers))))
	if len(receivers) == 0 {
		plan.Why = joinNames(plan.Freed) + " can be freed without a migration"
	}
	if end.cost.inWatts {
		plan.Why += fmt.Sprintf("; the hosts in use then draw %d W instead of %d W", end.cost.inUse, c.cost)
	}
	return plan
}

// why returns the reason for a step that empties its source.
func (c *consolidation) why(s Step) string {
	ct := &c.containers[s.Item]
	from := c.model.Name(s.From)
	to := c.model.Name(s.To)
	if isStandby(*ct) {
		return fmt.Sprintf("%s can be freed; %s goes to %s", from, ct.Name, to)
	}
	n := 0
	memory := int64(0)
	for _, i := range c.on[s.From] {
		if c.containers[i].ID >= 0 {
			n++
			memory += c.containers[i].Limits.RAM
		}
	}
	return fmt.Sprintf("%s can be freed: its %s (%s of memory) fit elsewhere; %s goes to %s", from,
		plural(n, "container"), cluster.Bytes(memory), ct.Name, to)
}

// explainNoPlan explains why no host can be freed.
func (c *consolidation) explainNoPlan() string {
	why := "no host can be freed"
	if c.freeable > c.empty {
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
	if c.freeable == c.empty && len(c.kept) == 0 {
		why += ": none has containers"
	}
	return why
}
