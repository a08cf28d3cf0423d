package scheduler

import (
	"math"
	"strings"
	"testing"
	"time"

	"github.com/vzcluster/vzcluster/cluster"
)

const (
	gigabit = 125e6               // bytes per second
	perGiB  = (1 << 30) / gigabit // seconds
)

// withFiles gives a container files, and the holders a current copy of them.
func withFiles(s *Snapshot, id int, bytes int64, holders ...string) {
	if s.Files == nil {
		s.Files = map[int]Files{}
		s.Speeds = map[Link]float64{{}: gigabit}
	}
	files := Files{Full: Transfer{Send: bytes}, Copies: map[string]Transfer{}}
	for _, host := range holders {
		files.Copies[host] = Transfer{}
	}
	s.Files[id] = files
}

func TestCostDependsOnTheTarget(t *testing.T) {
	for name, c := range map[string]struct {
		change  func(*Snapshot)
		bytes   int64
		seconds float64 // without the overhead
	}{
		"no copy": {func(*Snapshot) {}, 21 * gib, 21 * perGiB},
		"a copy":  {func(s *Snapshot) { withFiles(s, 11, 20*gib, "host2") }, gib, perGiB},
		"a copy without a map": {
			func(s *Snapshot) { s.Files[11].Copies["host2"] = Transfer{Compare: 100 * DiskRate} }, gib, perGiB + 100,
		},
		"stopped": {func(s *Snapshot) { s.Containers[0].State = cluster.Stopped }, 20 * gib, 20 * perGiB},
		"not surveyed": {
			func(s *Snapshot) { s.Files, s.Uses[11] = nil, Use{Memory: gib, Disk: gib} }, 2 * gib, 2 * perGiB,
		},
		"a missing template": {
			func(s *Snapshot) { s.Templates = map[string]Template{"": {gib, []string{"host1"}}} },
			22 * gib, 22 * perGiB,
		},
		"a slow link":  {func(s *Snapshot) { s.Speeds[Link{"host1", "host2"}] = (1 << 30) / 100.0 }, 21 * gib, 2100},
		"a rate limit": {func(s *Snapshot) { s.Policy.MoveRate = 8 << 20 }, 21 * gib, 21 * 1024},
	} {
		s := inUse([]float64{1}, nil)
		withFiles(&s, 11, 20*gib)
		c.change(&s)
		if got := s.Cost(&s.Containers[0], "host2"); got.Bytes != c.bytes || math.Abs(got.Seconds-c.seconds) > 1 {
			t.Errorf("%s: %+v, want %d bytes in %.0f s", name, got, c.bytes, c.seconds)
		}
	}
}

func TestPlannersPreferAHostWithACopy(t *testing.T) {
	for name, plan := range map[string]func(Snapshot) string{
		"drain":       func(s Snapshot) string { return Drain(s, "host1").Moves[0].To },
		"consolidate": func(s Snapshot) string { return Consolidate(s, 1).Moves[0].To },
		"migrate":     func(s Snapshot) string { return Place(s, Request{ID: 11, Exclude: "host1"}).Host },
		"rebalance": func(s Snapshot) string {
			s.Hosts[0].Memory.Used = 7 * gib
			return Rebalance(s, 10).Moves[0].To
		},
		"relief": func(s Snapshot) string {
			s.Hosts[0].Memory.Used = 7500 << 20
			return Relieve(s, Shortage{Host: "host1"}, nil).Moves[0].To
		},
	} {
		for _, holder := range []string{"host2", "host3"} {
			s := inUse([]float64{2}, []float64{1}, []float64{1})
			s.Containers[1].Rules.Stay = true
			s.Containers[2].Rules.Stay = true
			withFiles(&s, 11, 20*gib, holder)
			if got := plan(s); got != holder {
				t.Errorf("%s chose %s, and the copy is on %s", name, got, holder)
			}
		}
	}
}

func TestOnlyAReadyStandbyAttractsItsContainer(t *testing.T) {
	for ready, want := range map[bool]string{true: "a1>host2", false: "a1>host3"} {
		s := inUse([]float64{2}, []float64{1}, []float64{1})
		s.Hosts[0].Memory.Used = 7500 << 20
		s.Containers[0].RPOMS = 1000
		s.Containers[0].HA = cluster.HA{Standby: "host2", Ready: ready}
		withFiles(&s, 11, 20*gib, "host2")
		drain := routes(Drain(s, "host1").Moves)
		relief := routes(Relieve(s, Shortage{Host: "host1"}, nil).Moves)
		if drain != want || relief != want {
			t.Errorf("ready %t: the drain has %s and the relief %s", ready, drain, relief)
		}
	}
}

func TestConsolidationWeighsTheCopy(t *testing.T) {
	s := inUse([]float64{1}, []float64{1})
	s.Containers[1].Rules.Stay = true
	withFiles(&s, 11, 4000*gib)
	if p := Consolidate(s, 0); !strings.Contains(p.Why, "costs more than it gains") {
		t.Errorf("without a copy: %s", p.Why)
	}
	withFiles(&s, 11, 4000*gib, "host2")
	if p := Consolidate(s, 0); routes(p.Moves) != "a1>host2" {
		t.Errorf("with a copy: %s", p.Why)
	}
}

func TestMovesOfOneHostShareItsLink(t *testing.T) {
	move := func(from, to string) cluster.Move {
		return cluster.Move{From: from, To: to, Cost: cluster.MoveCost{Bytes: 1000, Seconds: 100}}
	}
	apart := []cluster.Move{move("a", "b"), move("c", "d")}
	for name, c := range map[string]struct {
		got, want time.Duration
	}{
		"one source":    {Duration([]cluster.Move{move("a", "b"), move("a", "c")}, 2, cluster.Policy{}), 200},
		"apart":         {Duration(apart, 2, cluster.Policy{}), 100},
		"one at a time": {Duration(apart, 1, cluster.Policy{}), 200},
		"a rate limit":  {Duration(apart, 2, cluster.Policy{MoveRate: 80}), 200},
	} {
		if c.got.Round(2*time.Second) != c.want*time.Second {
			t.Errorf("%s: %s, want %d s", name, c.got, c.want)
		}
	}
}

func TestReliefInTime(t *testing.T) {
	grow := func(s *Snapshot, growth int64) { s.Uses[11] = Use{Memory: s.Uses[11].Memory, Growth: growth} }
	for _, c := range []struct {
		name    string
		sizes   []float64 // the first stays, and the second has a large disk
		change  func(*Snapshot)
		leaving bool // the second
		want    string
	}{
		{name: "small disks first", sizes: []float64{3.5, 3, .5, .5}, want: "a3>host2"},
		{name: "brief moves together", sizes: []float64{4.3, 3, .1, .1, .1}, want: "a3>host2 a4>host2"},
		{name: "a slow move as the last resort", sizes: []float64{4.5, 3}, want: "a2>host2"},
		{name: "no slow move to reach 80%", sizes: []float64{4, 3, .5}, want: "a3>host2"},
		{name: "no slow move for a forecast", sizes: []float64{4, 3}, change: func(s *Snapshot) { grow(s, 50<<20) }},
		{name: "a quick move beside a slow one", sizes: []float64{4, 3, .5}, leaving: true, want: "a3>host2"},
		{
			name: "the limit of migrations holds", sizes: []float64{4, 3, .5}, leaving: true,
			change: func(s *Snapshot) { s.Policy.MovesPerHost = 1 },
		},
		{
			name: "no second slow move", sizes: []float64{4, 3, .5}, leaving: true,
			change: func(s *Snapshot) { withFiles(s, 13, 20*gib) },
		},
		{
			name: "one move if there is time", sizes: []float64{3.5, 3, .5, .5}, want: "a2>host2",
			change: func(s *Snapshot) { withFiles(s, 12, 0) },
		},
		{
			name: "quicker moves if there is not", sizes: []float64{3.5, 3, .5, .5}, want: "a3>host2",
			change: func(s *Snapshot) {
				withFiles(s, 12, 0)
				grow(s, 30<<20)
			},
		},
	} {
		s := inUse(c.sizes, nil)
		s.Containers[0].Rules.Stay = true
		withFiles(&s, 12, 20*gib)
		var leaving []Departure
		if c.leaving {
			s.Containers[1].State = cluster.Migrating
			leaving = []Departure{{Container: 12, To: "host2", Began: s.Now}}
		}
		if c.change != nil {
			c.change(&s)
		}
		r := Relieve(s, Shortage{Host: "host1"}, leaving)
		if got := routes(r.Startable(s.Policy)); got != c.want || r.Stuck != "" {
			t.Errorf("%s: starts %q, want %q; stuck: %q", c.name, got, c.want, r.Stuck)
		}
	}
}

func TestWarningAboutSlowReliefs(t *testing.T) {
	s := inUse([]float64{1}, []float64{1})
	withFiles(&s, 11, 20*gib)
	withFiles(&s, 21, 20*gib)
	together := []cluster.Move{{Container: 21, From: "host2", To: "host1"}}
	if warnings, _ := SlowReliefs(s, nil); warnings != nil {
		t.Errorf("no host can run short: %v", warnings)
	}
	if warnings, _ := SlowReliefs(s, together); len(warnings) != 1 || !strings.HasPrefix(warnings[0], "host1 ") {
		t.Errorf("with large disks: %v", warnings)
	}
	withFiles(&s, 21, 0)
	if warnings, _ := SlowReliefs(s, together); warnings != nil {
		t.Errorf("with one small disk: %v", warnings)
	}
}
