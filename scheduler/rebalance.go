package scheduler

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/vzcluster/vzcluster/cluster"
)

// maxRebalanceMoves limits the moves of one rebalancing round.
const maxRebalanceMoves = 200

// Rebalance plans to even out host pressure until hosts differ by at most points percentage points. Pressure is the
// reserved or used share of the scarcest resource plus measured CPU use. Each move must gain more than it costs. If no
// single move does, two containers are swapped. A second run right after the plan has nothing to do.
func Rebalance(snap Snapshot, points int) Plan {
	snap = snap.withoutTrash()
	snap.keepApart = true
	moves := snap.planUntilStable(func(s Snapshot) []cluster.Move {
		r := &rebalancing{planner: newPlanner(s), maxGap: float64(points) / 100}
		r.model.trackSurvival()
		for len(r.moves) < maxRebalanceMoves {
			relieved := r.relieve(false)
			if !relieved && s.MayRestart {
				relieved = r.relieve(true)
			}
			if !relieved {
				break
			}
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
	pressure := make([]float64, len(r.model.hosts))
	for h := range r.model.hosts {
		if r.model.unavailable[h] == "" {
			hosts = append(hosts, h)
			pressure[h] = r.pressure(h)
		}
	}
	slices.SortFunc(hosts, func(x, y int) int {
		return cmp.Or(cmp.Compare(pressure[y], pressure[x]), r.model.byRank(x, y))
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
			var relieved bool
			if exchange {
				relieved = r.swap(src, hosts)
			} else {
				relieved = r.moveOne(src, hosts, restart)
			}
			if relieved {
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

// compare orders options, the best first.
func (r *rebalancing) compare(x, y option) int {
	if c := cmp.Or(cmp.Compare(y.net, x.net), cmp.Compare(x.item, y.item), cmp.Compare(x.back, y.back)); c != 0 {
		return c
	}
	return r.model.byRank(x.to, y.to)
}

// keepBest adds an option with enough net gain to a sorted list, and keeps at most maxOptions.
func (r *rebalancing) keepBest(best []option, x option) []option {
	if x.net < r.snap.minGain() {
		return best
	}
	if len(best) == maxOptions && r.compare(x, best[maxOptions-1]) > 0 {
		return best
	}
	at, _ := slices.BinarySearchFunc(best, x, r.compare)
	return slices.Insert(best[:min(len(best), maxOptions-1)], at, x)
}

// promising returns the containers that may be worth moving off a host, the best first. Each option has no target, and
// the gain of the host alone. No move or swap of that container gains more.
func (r *rebalancing) promising(src int) (all []option) {
	pressure := r.pressure(src)
	for _, i := range r.model.hostItems[src] {
		it := &r.model.items[i]
		gain := (pressure - r.pressureWith(src, &Item{}, it)) * 100
		if net := gain - it.leastPrice(); !it.fixed && net >= r.snap.minGain() {
			all = append(all, option{int(i), -1, src, gain, net})
		}
	}
	slices.SortFunc(all, r.compare)
	return all
}

// pressureWith returns the pressure of a host after one item has come and another has gone.
func (r *rebalancing) pressureWith(h int, comes, goes *Item) float64 {
	share, _ := r.model.freeShare(h, r.model.free[h].Add(goes.Need).Sub(comes.Need))
	return 1 - share + r.model.busyWith(h, comes.use-goes.use)
}

// gain returns the drop in the higher pressure of two hosts, in percentage points, if src gives one item and gets
// another.
func (r *rebalancing) gain(src, dst int, gives, gets *Item) float64 {
	return (r.pressure(src) - max(r.pressureWith(src, gets, gives), r.pressureWith(dst, gives, gets))) * 100
}

// moveOne moves one container off a host.
func (r *rebalancing) moveOne(src int, hosts []int, restart bool) bool {
	var best []option
	for _, most := range r.promising(src) {
		if len(best) == maxOptions && r.compare(most, best[maxOptions-1]) > 0 {
			break
		}
		it := &r.model.items[most.item]
		mayLeaveClass := restart && it.class.mayLeave
		for _, dst := range hosts {
			allowed := mayLeaveClass || !r.model.leavesClass(it, dst)
			if dst != src && r.model.free[dst].Fits(it.Need) && allowed {
				gain := r.gain(src, dst, it, &Item{})
				best = r.keepBest(best, option{most.item, -1, dst, gain, gain - it.priceTo(dst)})
			}
		}
	}
	for _, x := range best {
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
		if _, scarcest := r.model.freeShare(h, r.model.free[h]); strings.HasPrefix(scarcest, "real ") {
			text += " in " + scarcest
		}
		if busy := r.model.describeBusy(h); busy != "" {
			text += " (" + busy + ")"
		}
		return text
	}
	return fmt.Sprintf("%s is %s and %s %s", r.model.Name(src), is(src), r.model.Name(dst), is(dst))
}

// swap exchanges a container of src with a smaller one from an emptier host.
func (r *rebalancing) swap(src int, hosts []int) bool {
	var best []option
	promising := r.promising(src)
	for _, dst := range hosts[max(0, len(hosts)-swapHosts):] {
		if dst == src {
			continue
		}
		for _, most := range promising {
			for _, j := range r.model.hostItems[dst] {
				x := &r.model.items[most.item]
				y := &r.model.items[j]
				if y.fixed {
					continue
				}
				sameLoad := x.Need == y.Need && x.use == y.use
				if sameLoad || r.model.leavesClass(x, dst) || r.model.leavesClass(y, src) {
					continue
				}
				gain := r.gain(src, dst, x, y)
				best = r.keepBest(best, option{most.item, int(j), dst, gain, gain - x.priceTo(dst) - y.priceTo(src)})
			}
		}
	}
	for _, x := range best {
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
