package state

import (
	"testing"

	"github.com/vzcluster/vzcluster/cluster"
)

// A target must have as many cores as a container may use at once, unless the container's own host has fewer. The
// container can therefore migrate between equal hosts. The state does not enforce this.
func TestCoresOfOneContainer(t *testing.T) {
	cores := func(n int64) Command {
		return UpdateHost{Name: "h3", Capacity: cluster.Resources{MilliCPU: n * 1000, RAM: 8 * gib, Disk: 100 * gib}}
	}
	wide := create(101, "h3")
	wide.Container.Limits.MilliCPU = 8000
	s := must(t, NewState(), threeHosts()...)
	s = must(t, s, SetPolicy{cluster.NewPolicy()}, cores(8), wide)
	if need := s.NeedElsewhere(s.Container(101)); need.Cores != 8000 ||
		s.Policy().Offer(s.Host("h2")).Lacks(need) != "cores: needs 8, the host has 4" {
		t.Errorf("of a host like its own it needs %+v", need)
	}
	s = must(t, s, cores(2))
	if need := s.NeedElsewhere(s.Container(101)); need.Cores != 2000 {
		t.Errorf("of a host like its own, which has lost some, it needs %+v", need)
	}
	must(t, s, begin("m", 101, "h3", "h2", 1))
}

func TestSharedReadsAreCopies(t *testing.T) {
	s := must(t, must(t, NewState(), threeHosts()...), create(101, "h1"))
	s.Hosts()[0] = nil
	s.Containers()[0] = nil
	if s.Hosts()[0] == nil || s.Containers()[0] == nil {
		t.Error("a caller can spoil the state's own lists")
	}
	cluster.SortHosts(s.Hosts())
}
