package scheduler

import (
	"fmt"
	"slices"

	"github.com/vzcluster/vzcluster/cluster"
)

// planner is shared by drain, consolidate, rebalance and saved plans. It ensures that each move fits once the earlier
// ones have finished and, if the policy requires it, that no step makes a host loss harder to survive.
type planner struct {
	model      *Model
	snap       Snapshot
	containers []cluster.Container
}

func newPlanner(snap Snapshot) *planner {
	m, cs := snap.model()
	for i := range cs {
		c := &cs[i]
		it := &m.items[i]
		it.fixed = snap.autoMoveBlocker(*c) != ""
		it.price = price(snap.Cost(c, ""))
		for host := range snap.Files[c.ID].Copies {
			if it.copies == nil {
				it.copies = map[int]copyHolder{}
			}
			it.copies[m.Find(host)] = copyHolder{price(snap.Cost(c, host)), snap.preference(c, host)}
		}
	}
	return &planner{m, snap, cs}
}

// move converts a step to a cluster.Move.
func (p *planner) move(s Step, why string, gain float64) cluster.Move {
	c := p.containers[s.Item]
	name := c.Name
	if c.InTrash() { // another container may have that name now
		name += " (in the trash)"
	}
	return cluster.Move{
		Container: c.ID, Name: name, From: p.model.Name(s.From), To: p.model.Name(s.To), Why: why, Gain: gain,
		Cost: p.snap.Cost(&c, p.model.Name(s.To)),
	}
}

// skipped lists the containers that optional plans must not migrate, with reasons.
func (p *planner) skipped() (kept []string) {
	for _, c := range p.containers {
		if why := p.snap.autoMoveBlocker(c); why != "" && c.Host != "" {
			kept = append(kept, describeKept(c.Name, c.Host, why))
		}
	}
	return limitKept(kept)
}

// describeKept returns the entry of Plan.Kept for a container. The dashboard reads the three parts from it.
func describeKept(name, host, why string) string {
	return fmt.Sprintf("%s stays on %s: %s", name, host, why)
}

// limitKept replaces the end of a long Plan.Kept by a count.
func limitKept(kept []string) []string {
	if more := len(kept) - maxSkippedListed; more > 0 {
		kept = append(kept[:maxSkippedListed], fmt.Sprintf("and %d more", more))
	}
	return kept
}

// maxSkippedListed limits the length of that list.
const maxSkippedListed = 50

// planUntilStable plans repeatedly from the previous result until no moves remain, so that a second run has nothing to
// do. It then merges repeated moves of a container.
func (s Snapshot) planUntilStable(plan func(Snapshot) []cluster.Move) []cluster.Move {
	var all []cluster.Move
	now := s
	for range maxRounds {
		more := plan(now)
		if len(more) == 0 {
			break
		}
		all = append(all, more...)
		now = now.after(more)
	}
	return s.mergeMoves(all)
}

// maxRounds limits the iterations of planUntilStable.
const maxRounds = 10

// mergeMoves sends each container directly to its final host, if that gives a feasible plan with fewer moves.
func (s Snapshot) mergeMoves(moves []cluster.Move) []cluster.Move {
	first := map[int]int{}
	last := map[int]int{}
	gain := map[int]float64{}
	var order []int
	for i, m := range moves {
		if _, moved := last[m.Container]; !moved {
			first[m.Container] = i
			order = append(order, m.Container)
		}
		last[m.Container] = i
		gain[m.Container] += m.Gain
	}
	if len(order) == len(moves) {
		return moves
	}
	var pending []cluster.Move
	for _, id := range order {
		m := moves[last[id]]
		m.From = moves[first[id]].From
		if m.From != m.To {
			m.Gain = gain[id]
			if by := moves[first[id]]; by.Why != m.Why {
				m.Why = by.Why + "; then " + m.Why // each reason names its own hosts
			}
			pending = append(pending, m)
		}
	}
	if plan := Arrange(s, pending); len(plan.Unplaced) == 0 && len(plan.Moves) < len(moves) {
		return plan.Moves
	}
	return moves
}

// Arrange orders the requested moves so that each fits once the earlier ones have finished. It breaks cycles with a
// detour through a third host. If a container has several moves, the last one wins. Moves that fit in no order are
// returned as unplaced.
func Arrange(snap Snapshot, requested []cluster.Move) (plan Plan) {
	p := newPlanner(snap)
	p.model.trackSurvival()
	index := make(map[int]int, len(p.containers))
	for i, c := range p.containers {
		index[c.ID] = i
	}
	var pending []Step
	why := map[int]cluster.Move{}
	for _, m := range requested {
		i, known := index[m.Container]
		to := p.model.Find(m.To)
		if !known || to < 0 || p.model.Host(i) < 0 {
			plan.Unplaced = append(plan.Unplaced,
				Unplaced{m.Container, m.Name, "the container or the target host does not exist"})
			continue
		}
		reason := snap.moveBlocker(p.containers[i])
		if reason == "" && stuck(p.model.unavailable[p.model.Host(i)]) {
			reason = p.containers[i].Host + " is " + p.model.unavailable[p.model.Host(i)]
		}
		if reason != "" {
			plan.Unplaced = append(plan.Unplaced, Unplaced{m.Container, m.Name, reason})
			continue
		}
		pending = slices.DeleteFunc(pending, func(s Step) bool { return s.Item == i })
		why[i] = m
		if to != p.model.Host(i) {
			pending = append(pending, Step{i, p.model.Host(i), to})
		}
	}
	steps, stuck := orderSteps(p.model, pending)
	for _, s := range steps {
		m := why[s.Item]
		reason := m.Why
		gain := m.Gain
		if to := p.model.Find(m.To); s.To != to {
			reason = fmt.Sprintf("%s goes via %s to %s to break a cycle of migrations that wait for each other",
				m.Name, p.model.Name(s.To), m.To)
			gain = 0
		}
		move := p.move(s, reason, gain)
		move.Mode = m.Mode
		plan.Moves = append(plan.Moves, move)
	}
	for _, s := range stuck {
		plan.Unplaced = append(plan.Unplaced,
			Unplaced{p.containers[s.Item].ID, p.containers[s.Item].Name, p.whyStuck(s)})
	}
	snap.markRestarts(plan.Moves)
	return plan
}

// whyStuck explains why a move fits in none of the orders tried.
func (p *planner) whyStuck(s Step) string {
	from := p.model.Host(s.Item)
	p.model.unassign(s.Item)
	defer p.model.assign(s.Item, from)
	why := p.model.Check(s.Item, s.To)
	if why == "" {
		why = p.model.survivalBlocker(s.Item, s.To)
	}
	return fmt.Sprintf("it cannot go to %s: %s", p.model.Name(s.To), why)
}
