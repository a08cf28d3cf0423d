package state

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"github.com/vzcluster/vzcluster/cluster"
)

func reread(t *testing.T, s *State) *State {
	t.Helper()
	read, err := ReadState(strings.NewReader(dump(t, s)))
	if err != nil {
		t.Fatal(err)
	}
	return read
}

func destroy(c *cluster.Container) []Command {
	return []Command{
		SetDesired{ID: c.ID, Desired: cluster.WantDestroyed},
		RemoveContainer{ID: c.ID, Host: c.Host, Generation: c.Generation},
	}
}

// A host that has read a snapshot has no hints, and must allocate the same as the others.
func TestHintsDoNotAffectAllocations(t *testing.T) {
	r := rand.New(rand.NewPCG(1, 2))
	s := must(t, NewState(), threeHosts()...)
	for step := range 400 {
		c := create(0, "h1")
		c.Container.Limits = cluster.Limits{RAM: cluster.MinRAM}
		address := fmt.Sprintf("10.77.0.%d", 10+r.IntN(11))
		var next Command = c
		switch all := s.Containers(); {
		case step%7 == 0:
			next = UpdateHost{Name: "h2", Address: address + ":7443"}
		case len(all) > 0 && r.IntN(5) < 2:
			s = must(t, s, destroy(all[r.IntN(len(all))])...)
		case step%3 == 0:
			c.IP = address + ",auto"
			next = c
		}
		want, _, _ := reread(t, s).Apply(next)
		if s, _, _ = s.Apply(next); dump(t, s) != dump(t, want) {
			t.Fatalf("step %d: with hints\n%s\nwithout\n%s", step, dump(t, s), dump(t, want))
		}
	}
}

// Allocations are counted instead of time. A scan allocates for each container, and a copy of a map by its size.
func TestCommandsDoNotVisitAllContainers(t *testing.T) {
	cost := func(containers int) float64 {
		s := filled(t, bigHosts(t, 3), containers, 3)
		return testing.AllocsPerRun(5, func() {
			now := must(t, s, destroy(s.Container(101))...)
			now = must(t, now, UpdateHost{Name: "h2", Orphans: new(1)},
				SetDesired{ID: 102, Desired: cluster.WantRunning})
			if now = filled(t, now, 1, 3); now.containers.free.uidMark != s.containers.free.uidMark {
				t.Error("the search for a UID range starts again at the one that was released")
			}
			filled(t, now, 1, 3)
		})
	}
	if few, many := cost(100), cost(3000); many > 2*few {
		t.Errorf("%.0f allocations among 100 containers, and %.0f among 3,000", few, many)
	}
}

func TestWithFollowsChanges(t *testing.T) {
	published := create(102, "h1")
	published.Container.Ports = []cluster.PublishedPort{{Proto: "tcp", Host: 8080, Container: 80}}
	s := must(t, must(t, NewState(), threeHosts()...), create(101, "h1"), published,
		SetDesired{ID: 102, Desired: cluster.WantRunning})
	if got := slices.Collect(s.With(PublishesPorts)); len(got) != 1 || got[0] != s.Container(102) {
		t.Errorf("got %v", got)
	}
	if got := slices.Collect(must(t, s, destroy(s.Container(102))...).With(PublishesPorts)); len(got) != 0 {
		t.Errorf("got %v after the removal", got)
	}
}

func TestAllowancesWarnBeforeThePoolIsFull(t *testing.T) {
	s := must(t, must(t, NewState(), threeHosts()...), UpdateHost{Name: "h2", Address: "10.77.0.15:7443"})
	near := func() []Allowance {
		return slices.DeleteFunc(s.Allowances(), func(a Allowance) bool { return !a.NearlyUsedUp() })
	}
	if s = filled(t, s, 8, 3); len(near()) != 0 {
		t.Errorf("got %v", near())
	}
	s = filled(t, s, 1, 3)
	if got := fmt.Sprint(near()); got != "[9 of 10 addresses of the default network 10.77.0.0/24 are in use]" {
		t.Errorf("got %s", got)
	}
	if got := s.HighestDeviceIndex(); got != 8 {
		t.Errorf("the highest device index is %d", got)
	}
}
