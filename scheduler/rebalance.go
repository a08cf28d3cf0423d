package scheduler

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/vzcluster/vzcluster/cluster"
)

// maxRebalanceMoves limits the moves of one rebalancing round.
const maxRebalanceMoves = 200

// Rebalance plans to even out host pressure until hosts differ by at most points percentage points. Pressure is the
// reserved share of the scarcest resource plus measured CPU use. Each move must gain more than it costs. If no single
// move does, two containers are swapped. A second run right after the plan has nothing to do.
func Rebalance(snap Snapshot, points int) Plan {
	snap.keepApart = true
	moves := snap.planUntilStable(func(s Snapshot) []cluster.Move {
		r := &rebalancing{planner: newPlanner(s), maxGap: float64(points) / 100}
		r.model.trackSurvival()
		for len(r.moves) < maxRebalanceMoves && (r.relieve(false) || s.MayRestart && r.relieve(true)) {
		}
		return r.moves
	})
	snap.markRestarts(moves)
	end := &rebalancing{planner: newPlanner(snap.after(moves)), maxGap: float64(points) / 100}
	gap := end.gap() * 100
	plan := Plan{Moves: moves, Kept: end.skipped()}
	switch {
	case len(moves) == 0 && gap <= float64(points):
		plan.Why = fmt.Sprintf("host loads are within %.0f points of each other", gap)
	case len(moves) == 0:
		plan.Why = fmt.Sprintf("hosts differ by %.0f points, but no migration would gain more than it costs", gap)
		plan.Why += snap.classNote()
	default:
		plan.Why = fmt.Sprintf("%s bring hosts within %.0f points of each other", plural(len(moves), "move"), gap)
	}
	return plan
}

type rebalancing struct {
	*planner
	maxGap float64 // allowed difference between hosts
	moves  []cluster.Move
}

// pressure returns the reserved share of a host plus its weighted CPU use.
func (r *rebalancing) pressure(h int) float64 { return r.model.load(h) + r.model.busy(h) }

// byPressure lists the available hosts, highest pressure first.
func (r *rebalancing) byPressure() []int {
	var hosts []int
	for h := range r.model.hosts {
		if r.model.unavailable[h] == "" {
			hosts = append(hosts, h)
		}
	}
	slices.SortFunc(hosts, func(x, y int) int {
		return cmp.Or(cmp.Compare(r.pressure(y), r.pressure(x)), r.model.byRank(x, y))
	})
	return hosts
}

func (r *rebalancing) gap() float64 {
	hosts := r.byPressure()
	if len(hosts) == 0 {
		return 0
	}
	return r.pressure(hosts[0]) - r.pressure(hosts[len(hosts)-1])
}

// relieve applies the best move or swap for the fullest host that has one. With restart, a move may go to another CPU
// class.
func (r *rebalancing) relieve(restart bool) bool {
	hosts := r.byPressure()
	if len(hosts) == 0 {
		return false
	}
	least := r.pressure(hosts[len(hosts)-1])
	for _, exchange := range []bool{false, true} {
		for _, src := range hosts {
			if r.pressure(src)-least <= r.maxGap {
				break
			}
			if exchange && r.swap(src, hosts) || !exchange && r.moveOne(src, hosts, restart) {
				return true
			}
		}
	}
	return false
}

// option is a move or swap, with its gain before and after subtracting the price.
type option struct {
	item, back int // back is the item that moves the other way, or -1
	to         int
	gain, net  float64
}

// maxOptions limits how many of the best options are tried.
const maxOptions = 20

// best returns the options with enough net gain, best first.
func (r *rebalancing) best(all []option) []option {
	all = slices.DeleteFunc(all, func(x option) bool { return x.net < r.snap.minGain() })
	slices.SortFunc(all, func(x, y option) int {
		return cmp.Or(cmp.Compare(y.net, x.net), cmp.Compare(x.item, y.item), cmp.Compare(x.back, y.back),
			r.model.byRank(x.to, y.to))
	})
	return all[:min(len(all), maxOptions)]
}

// gain returns the drop in the higher pressure of two hosts, in percentage points, if src gives one item and gets
// another.
func (r *rebalancing) gain(src, dst int, gives, gets *Item) float64 {
	with := func(h int, comes, goes *Item) float64 {
		share, _ := freeShare(r.model.free[h].Add(goes.Need).Sub(comes.Need), r.model.capacity[h])
		return 1 - share + r.model.busyWith(h, comes.use-goes.use)
	}
	return (r.pressure(src) - max(with(src, gets, gives), with(dst, gives, gets))) * 100
}

// moveOne moves one container off a host.
func (r *rebalancing) moveOne(src int, hosts []int, restart bool) bool {
	var all []option
	for _, i := range r.model.hostItems[src] {
		it := &r.model.items[i]
		if it.fixed {
			continue
		}
		cost := price(r.snap.cost(r.containers[i]))
		for _, dst := range hosts {
			allowed := restart && it.class.mayLeave || !r.model.leavesClass(it, dst)
			if dst != src && r.model.free[dst].Fits(it.Need) && allowed {
				gain := r.gain(src, dst, it, &Item{})
				all = append(all, option{int(i), -1, dst, gain, gain - cost})
			}
		}
	}
	for _, x := range r.best(all) {
		why := r.whyFull(src, x.to)
		if r.model.tryMove(x.item, x.to) {
			r.moves = append(r.moves, r.move(Step{x.item, src, x.to}, why, x.gain))
			return true
		}
	}
	return false
}

func (r *rebalancing) whyFull(src, dst int) string {
	is := func(h int) string {
		text := fmt.Sprintf("%.0f%% full", r.model.load(h)*100)
		if busy := r.model.describeBusy(h); busy != "" {
			text += " (" + busy + ")"
		}
		return text
	}
	return fmt.Sprintf("%s is %s and %s %s", r.model.Name(src), is(src), r.model.Name(dst), is(dst))
}

// swap exchanges a container of src with a smaller one from an emptier host.
func (r *rebalancing) swap(src int, hosts []int) bool {
	var all []option
	for _, dst := range hosts[max(0, len(hosts)-swapHosts):] {
		if dst == src {
			continue
		}
		for _, i := range r.model.hostItems[src] {
			for _, j := range r.model.hostItems[dst] {
				x, y := &r.model.items[i], &r.model.items[j]
				if x.fixed || y.fixed || x.Need == y.Need && x.use == y.use ||
					r.model.leavesClass(x, dst) || r.model.leavesClass(y, src) {
					continue
				}
				gain := r.gain(src, dst, x, y)
				cost := price(r.snap.cost(r.containers[i])) + price(r.snap.cost(r.containers[j]))
				if gain-cost >= r.snap.minGain() {
					all = append(all, option{int(i), int(j), dst, gain, gain - cost})
				}
			}
		}
	}
	for _, x := range r.best(all) {
		steps, stuck := orderSteps(r.model, []Step{{x.item, src, x.to}, {x.back, x.to, src}})
		if len(stuck) > 0 {
			r.model.Undo(steps)
			continue
		}
		why := fmt.Sprintf("%s and %s swap hosts to reduce the load on %s", r.containers[x.item].Name,
			r.containers[x.back].Name, r.model.Name(src))
		for k, s := range steps {
			gain := 0.0
			if k == len(steps)-1 { // the gain is realized only by the last step
				gain = x.gain
			}
			r.moves = append(r.moves, r.move(s, why, gain))
		}
		return true
	}
	return false
}

// swapHosts is the number of emptiest hosts considered for a swap.
const swapHosts = 8
