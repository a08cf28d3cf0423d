package scheduler

import (
	"math/rand/v2"
	"strings"
	"testing"
	"time"

	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/scheduler/load"
)

// measured returns the snapshot with the given mean and peak use in millicores.
func measured(s Snapshot, uses map[int]int64) Snapshot {
	s.Uses = map[int]Use{}
	for i := range s.Hosts {
		h := &s.Hosts[i]
		for _, c := range s.containersOn(h.Name) {
			h.Use += uses[c.ID]
			s.Uses[c.ID] = Use{Mean: uses[c.ID], Peak: uses[c.ID]}
		}
	}
	return s
}

// An idle host is preferred among equals, but reservations still decide what fits.
func TestPlaceConsidersMeasuredUse(t *testing.T) {
	small, big := res(1, 1, 1), res(3.5, 1, 1)
	two := []string{"host1", "host2"}
	for name, c := range map[string]struct {
		other cluster.Resources // what is reserved on host2
		use   int64             // on host1
		want  string
	}{
		"busy":                   {small, 2400, "host2"},
		"hardly busy":            {small, 300, "host1"},
		"busy, but it fits":      {big, 4000, "host1"},
		"busy, but much emptier": {res(3, 1, 1), 1200, "host1"},
	} {
		s := measured(snapshot(two, ct(101, "a", "host1", small), ct(102, "b", "host2", c.other)),
			map[int]int64{101: c.use})
		d := Place(s, Request{Need: small})
		if d.Host != c.want {
			t.Errorf("%s: it goes to %s: %s", name, d.Host, d.Why)
		}
		if says := strings.Contains(d.Hosts[0].Reason, "of its cores are busy"); says != (c.use > 400) {
			t.Errorf("%s: %s", name, d.Hosts[0].Reason)
		}
		p := NewPlacer(snapshot(two, s.Containers...))
		if !p.Refresh(s.Hosts, s.Policy) || p.Place(Request{Need: small}).Host != c.want {
			t.Errorf("%s: a placer that is told later decides otherwise", name)
		}
	}
}

// A host whose containers burn CPU sheds load although as much is reserved on each.
func TestRebalanceEvensMeasuredUse(t *testing.T) {
	var cs []cluster.Container
	for i := range 8 {
		cs = append(cs, ct(101+i, string(rune('a'+i)), three[i/4], res(0.5, 1, 1)))
	}
	s := measured(snapshot(three[:2], cs...), map[int]int64{101: 1000, 102: 1000, 103: 1000, 104: 1000})
	p := Rebalance(s, 10)
	check(t, s, p)
	now := s.after(p.Moves)
	if len(p.Moves) == 0 || now.Hosts[0].Use != 2000 || now.Hosts[1].Use != 2000 {
		t.Errorf("hosts use %d and %d after %s (%s)", now.Hosts[0].Use, now.Hosts[1].Use, targetsOf(p), p.Why)
	}
	if why := p.Moves[0].Why; !strings.Contains(why, "100% of its cores are busy") &&
		!strings.Contains(why, "swap hosts") {
		t.Errorf("the reason says nothing of the use: %s", why)
	}
	if again := Rebalance(now, 10); len(again.Moves) > 0 {
		t.Errorf("there is still to do: %s", targetsOf(again))
	}
	if idle := Rebalance(measured(snapshot(three[:2], cs...), map[int]int64{101: 300}), 10); len(idle.Moves) > 0 {
		t.Errorf("for what is hardly anything: %s", targetsOf(idle))
	}
}

// Automatic plans ignore occasional bursts over a day, but migrate containers that stay busy.
func TestBurstsCauseNoMigrations(t *testing.T) {
	var cs []cluster.Container
	tracks := map[int]*load.Track{}
	for i := range 12 {
		cs = append(cs, ct(101+i, string(rune('a'+i)), three[i/4], res(0.5, 1, 1)))
		tracks[101+i] = load.NewTrack()
	}
	s, r := measured(snapshot(three, cs...), nil), rand.New(rand.NewPCG(1, 1))
	at, burns, used := time.Date(2026, 1, 1, 0, 0, 0, 0, time.UTC), map[int]time.Time{}, map[int]int64{}
	plans := func(lasts time.Duration, burning func(id int) bool) (n int) {
		for end := at.Add(lasts); at.Before(end); {
			at = at.Add(time.Minute)
			for i := range s.Hosts {
				s.Hosts[i].Use = 0
			}
			for i, c := range cs {
				if burning(c.ID) {
					used[c.ID] += time.Minute.Microseconds()
				}
				tracks[c.ID].Tick(at, used[c.ID])
				use := Use{Steady: tracks[c.ID].Steady()}
				use.Mean, use.Peak, _ = tracks[c.ID].Use()
				s.Uses[c.ID] = use
				s.Hosts[i/4].Use += use.Mean
			}
			if len(Rebalance(s.Steady(), 20).Moves) > 0 {
				n++
			}
		}
		return n
	}
	if n := plans(24*time.Hour, func(id int) bool {
		if r.IntN(60) == 0 && at.After(burns[id]) {
			burns[id] = at.Add(5 * time.Minute)
		}
		return at.Before(burns[id])
	}); n > 0 {
		t.Errorf("in %d minutes of the day there was something to migrate", n)
	}
	if n := plans(2*time.Hour, func(id int) bool { return id < 105 }); n == 0 {
		t.Error("a host that is busy for two hours keeps all that it has")
	}
}

// Busy containers are not consolidated just because their reservations are small.
func TestConsolidateLeavesBusyContainersApart(t *testing.T) {
	s := snapshot(three, ct(101, "a", "host1", res(0.5, 1, 1)), ct(102, "b", "host2", res(0.5, 1, 1)),
		ct(103, "c", "host3", res(0.5, 1, 1)))
	if p := Consolidate(measured(s, nil), 0); len(p.Freed) != 2 {
		t.Errorf("idle ones: %s (%s)", targetsOf(p), p.Why)
	}
	some := measured(s, map[int]int64{101: 2000, 102: 2000})
	if p := Consolidate(some, 0); len(p.Freed) != 1 {
		t.Errorf("two busy ones and an idle one: %s (%s)", targetsOf(p), p.Why)
	}
	all := measured(s, map[int]int64{101: 2000, 102: 2000, 103: 2000})
	if p := Consolidate(all, 0); len(p.Moves) != 0 || !strings.Contains(p.Why, "more than 80% of the cores") {
		t.Errorf("busy ones: %s (%s)", targetsOf(p), p.Why)
	}
	all.Policy.CPUPercent = 200
	for i := range all.Hosts {
		all.Hosts[i].Capacity.MilliCPU *= 2
	}
	if p := Consolidate(all, 0); len(p.Moves) != 0 {
		t.Errorf("busy ones, where cores are promised twice: %s (%s)", targetsOf(p), p.Why)
	}
}
