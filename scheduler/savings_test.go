package scheduler

import (
	"testing"

	"github.com/vzcluster/vzcluster/cluster"
)

func TestSavingsByDemand(t *testing.T) {
	idle := cluster.Demand{MilliCPU: 100, RAM: gib}
	for name, c := range map[string]struct {
		change     func(*Snapshot)
		want       Footprint
		unmeasured int
	}{
		"idle":       {func(*Snapshot) {}, Footprint{1, 100}, 0},
		"unmeasured": {func(s *Snapshot) { s.Uses = nil }, Footprint{3, 600}, 3},
		"two unmeasured": {
			func(s *Snapshot) { s.Uses = map[int]Use{103: {Demand: idle}} }, Footprint{2, 300}, 2,
		},
		"busy": {
			func(s *Snapshot) {
				for id := range s.Uses {
					s.Uses[id] = Use{Demand: cluster.Demand{MilliCPU: 100, RAM: 5 * gib}}
				}
			}, Footprint{3, 600}, 0,
		},
		"guaranteed": {
			func(s *Snapshot) {
				for i := range s.Containers {
					s.Containers[i].Rules.Guarantee = 5 * gib
					s.Hosts[i].Capacity.Guaranteed = 8 * gib
					s.Hosts[i].Reserved.Guaranteed = 5 * gib
				}
			}, Footprint{3, 600}, 0,
		},
		"one must stay": {func(s *Snapshot) { s.Containers[2].Rules.Stay = true }, Footprint{1, 300}, 0},
	} {
		s := snapshot(hostNames(4), ct(101, "a", hostNames(4)[0], res(1, 6, 1)),
			ct(102, "b", hostNames(4)[1], res(1, 6, 1)), ct(103, "c", hostNames(4)[2], res(1, 6, 1)))
		for i := range s.Hosts {
			s.Hosts[i].Watts = int64(100 * (i + 1))
		}
		s.Uses = map[int]Use{101: {Demand: idle}, 102: {Demand: idle}, 103: {Demand: idle}}
		c.change(&s)

		want := Savings{ByLimits: Footprint{3, 600}, ByDemand: c.want, Unmeasured: c.unmeasured}
		if got := SavingsByDemand(s); got != want {
			t.Errorf("%s: got %+v, want %+v", name, got, want)
		}
		if s.Containers[0].Demand.Known() || s.Hosts[0].Reserved.RAM != 6*gib {
			t.Errorf("%s: the prediction has changed its snapshot", name)
		}
	}
}
