package scheduler

import (
	"fmt"
	"math"
	"math/rand/v2"
	"slices"
	"testing"

	"pgregory.net/rapid"

	"github.com/vzcluster/vzcluster/cluster"
)

func hostNames(n int) (names []string) {
	for i := range n {
		names = append(names, fmt.Sprintf("host%02d", i))
	}
	return names
}

// Few hosts have the capacity for these containers, but a group needs all of them. The search must give up early.
func TestSubsetSearchIsBounded(t *testing.T) {
	r, names := rand.New(rand.NewPCG(1, 1)), hostNames(exactHosts)
	var cs []cluster.Container
	for i := range 8 * len(names) {
		need := res(0.01, 0.1+r.Float64()/10, 1)
		cs = append(cs, ct(101+i, fmt.Sprint("c", i), names[i%len(names)], need))
	}
	for i := range names { // packed last, so that the search backtracks
		cs[i].Rules, cs[i].Limits.MilliCPU = cluster.Rules{Group: "one", MaxPerHost: 1}, 1
	}
	c := newConsolidation(snapshot(names, cs...))
	if steps := c.steps(compaction{hosts: math.MaxInt, moves: math.MaxInt}); len(steps) > 0 ||
		c.model.work > 2*exactWork {
		t.Errorf("%d steps after %d placements", len(steps), c.model.work)
	}
}

// With any sizes, power draws, rules and limits, a plan keeps the rules and lowers the cost. Plans therefore end.
func TestConsolidationLowersTheCost(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		s := drawSnapshotWithRules(t)
		for _, name := range hostNames(rapid.SampledFrom([]int{0, exactHosts}).Draw(t, "empty hosts")) {
			like := rapid.SampledFrom(s.Hosts).Draw(t, "like")
			s.Hosts = append(s.Hosts,
				HostView{
					Name: "z" + name, State: cluster.HostActive, Alive: true, Labels: like.Labels,
					Capacity: like.Capacity,
				})
		}
		for i := range s.Hosts {
			s.Hosts[i].Watts = rapid.SampledFrom([]int64{0, 100, 150, 400}).Draw(t, "watts")
		}
		limit := rapid.IntRange(0, 2).Draw(t, "limit")
		for p := Consolidate(s, limit); len(p.Moves) > 0; p = Consolidate(s, limit) {
			newWorld(s).checkPlan(t, p, "")
			before, _ := s.model()
			s = s.after(p.Moves)
			if after, _ := s.model(); after.cost.inUse >= before.cost.inUse || limit > 0 && len(p.Freed) > limit {
				t.Fatalf("%s frees %v and changes the cost from %d to %d", targetsOf(p), p.Freed, before.cost.inUse,
					after.cost.inUse)
			}
		}
	})
}

// One container that fits nowhere else keeps its own host, and no other.
func TestConsolidateKeepsOnlyTheHostThatIsNeeded(t *testing.T) {
	names := hostNames(14)
	var cs []cluster.Container
	for i, name := range names[:12] {
		cs = append(cs, ct(101+i, fmt.Sprint("c", i), name, res(3, 1, 1)))
	}
	cs[11].Rules.Pinned = names[11]
	s := snapshot(names, cs...)
	s.Hosts[13].Capacity = many(res(33, 64, 100))
	p := Consolidate(s, 0)
	if !slices.Equal(p.Freed, names[:11]) {
		t.Errorf("freed %v by %s", p.Freed, targetsOf(p))
	}
	check(t, s, p)
}

// The leader's placement opens the largest host, or the one that holds the most per watt.
func TestPackOpensTheCheapestCapacity(t *testing.T) {
	s := snapshot(three)
	s.Policy.Placement, s.Hosts[1].Capacity, s.Hosts[0].HasTemplate = cluster.Pack, many(res(5, 10, 100)), true
	req := Request{Need: res(1, 1, 1)}
	if d := Place(s, req); d.Host != "host2" {
		t.Errorf("by size: %s", d.Why)
	}
	s.Hosts[0].Watts, s.Hosts[1].Watts, s.Hosts[2].Watts = 200, 300, 150
	if d := Place(s, req); d.Host != "host3" {
		t.Errorf("by power draw: %s", d.Why)
	}
}
