package scheduler

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/vzcluster/vzcluster/cluster"
)

// inUse returns hosts of 8 GiB that offer 300% of it. Each list has the GiB that the containers of one host use. They
// are named a1, a2, b1 and so on, have the CTIDs 11, 12, 21 and so on, and have a limit of 6 GiB.
func inUse(hosts ...[]float64) Snapshot {
	var names []string
	var all []cluster.Container
	uses := map[int]Use{}
	used := make([]int64, len(hosts))
	for h, sizes := range hosts {
		names = append(names, fmt.Sprint("host", h+1))
		for i, size := range sizes {
			c := ct(10*(h+1)+i+1, fmt.Sprintf("%c%d", 'a'+h, i+1), names[h], res(0, 6, 1))
			all = append(all, c)
			uses[c.ID] = Use{Memory: res(0, size, 0).RAM}
			used[h] += uses[c.ID].Memory
		}
	}
	s := snapshot(names, all...)
	s.Uses = uses
	s.Policy.RAMPercent = 300
	s.Now = time.Date(2026, 1, 5, 12, 0, 0, 0, time.UTC)
	s.Cooldown = 15 * time.Minute
	for h := range s.Hosts {
		s.Hosts[h].Capacity.RAM *= 3
		s.Hosts[h].Memory = Fill{Size: 8 * gib, Used: used[h]}
	}
	return s
}

func park(h *HostView) {
	h.State = cluster.HostParked
	h.Alive = false
	h.Power = cluster.PowerCommand
}

func TestReliefOfMemory(t *testing.T) {
	short := []float64{4, 2.5, 1}
	justMoved := func(s *Snapshot, i int) {
		s.Containers[i].History = []cluster.Event{{What: cluster.EventMoved, At: s.Now.Add(-time.Minute)}}
	}
	for _, c := range []struct {
		name               string
		hosts              [][]float64
		change             func(*Snapshot)
		leaving            []Departure
		moves, wake, stuck string
	}{
		{name: "not short", hosts: [][]float64{{4, 3}, {}}},
		{name: "the cheapest that suffices", hosts: [][]float64{short, {1}}, moves: "a2>host2"},
		{name: "a host in use before an empty one", hosts: [][]float64{short, {}, {3}}, moves: "a2>host3"},
		{name: "the target does not become full", hosts: [][]float64{short, {5}}, moves: "a3>host2"},
		{name: "enough is leaving", hosts: [][]float64{short, {1}}, leaving: []Departure{{12, "host2", inUse().Now}}},
		{
			name: "arrivals count", hosts: [][]float64{short, {1}, {2}}, moves: "a2>host3",
			change: func(s *Snapshot) { s.Hosts[1].Arriving = 5 * gib },
		},
		{
			name: "growth counts", hosts: [][]float64{{4, 2}, {1}}, moves: "a1>host2",
			change: func(s *Snapshot) {
				s.Uses[11] = Use{Memory: 4 * gib, Growth: 160 << 20}
				s.Containers[1].Rules.Stay = true
			},
		},
		{
			name: "growth ends at the limit", hosts: [][]float64{{5.9, 1}, {1}},
			change: func(s *Snapshot) { s.Uses[11] = Use{Memory: s.Uses[11].Memory, Growth: gib} },
		},
		{name: "full on paper", hosts: [][]float64{short, {.1, .1, .1, .1}}, moves: "a2>host2"},
		{name: "within reservations if possible", hosts: [][]float64{short, {.1, .1, .1, .1}, {3}}, moves: "a2>host3"},
		{
			name: "one that has not just moved", hosts: [][]float64{short, {1}}, moves: "a1>host2",
			change: func(s *Snapshot) { justMoved(s, 1) },
		},
		{
			name: "one that has just moved as a last resort", hosts: [][]float64{{5, 2.5}, {3}}, moves: "a2>host2",
			change: func(s *Snapshot) { justMoved(s, 1) },
		},
		{
			name: "another one after a failure", hosts: [][]float64{short, {1}}, moves: "a1>host2",
			change: func(s *Snapshot) { s.Failed = map[int]string{12: "no"} },
		},
		{
			name: "rules hold", hosts: [][]float64{short, {1}},
			stuck: "a1: it has --stay set; a2: its predicted downtime",
			change: func(s *Snapshot) {
				s.Containers[0].Rules.Stay = true
				s.Containers[1].Rules.MaxDowntimeMS = 1
				s.Containers[2].Rules.Pinned = "host1"
			},
		},
		{
			name: "a guarantee must fit", hosts: [][]float64{{5, 2.5}, {.1, .1, .1, .1}}, stuck: "no other host",
			change: func(s *Snapshot) {
				s.Containers[0].Rules.Guarantee = gib
				s.Containers[1].Rules.Guarantee = gib
			},
		},
		{name: "a move that does not help", hosts: [][]float64{{5, 2.8, .05}, {6}}, stuck: "no other host"},
		{
			name: "a parked host", hosts: [][]float64{short, {6, 1}, {}}, wake: "host3",
			change: func(s *Snapshot) { park(&s.Hosts[2]) },
		},
		{
			name: "one host wakes at a time", hosts: [][]float64{short, {}, {}}, wake: "host3",
			change: func(s *Snapshot) {
				park(&s.Hosts[1])
				park(&s.Hosts[2])
				s.Hosts[2].State = cluster.HostWaking
			},
		},
		{
			name: "a host that does not wake", hosts: [][]float64{short, {}, {}}, wake: "host2",
			change: func(s *Snapshot) {
				park(&s.Hosts[1])
				park(&s.Hosts[2])
				s.Hosts[2].State = cluster.HostWaking
				s.Hosts[2].WakeOverdue = true
			},
		},
	} {
		s := inUse(c.hosts...)
		if c.change != nil {
			c.change(&s)
		}
		r := Relieve(s, Shortage{Host: "host1"}, c.leaving)
		explained := strings.Contains(r.Stuck, c.stuck) && (r.Stuck == "") == (c.stuck == "")
		if routes(r.Moves) != c.moves || r.Wake != c.wake || !explained {
			t.Errorf("%s: moves %q, wakes %q, and is stuck because %q", c.name, routes(r.Moves), r.Wake, r.Stuck)
		}
	}
}

func TestReliefOfCPU(t *testing.T) {
	s := inUse([]float64{1, 1}, []float64{1})
	for id, milli := range map[int]int64{11: 2500, 12: 1400, 21: 1500} {
		s.Uses[id] = Use{Memory: gib, Recent: milli}
		s.Hosts[id/10-1].RecentUse += milli
	}
	var watch ShortageWatch
	if found := watch.Find(s.Hosts, s.Now); len(found) != 0 {
		t.Errorf("a burst is a shortage: %v", found)
	}
	found := watch.Find(s.Hosts, s.Now.Add(cpuHold))
	if len(found) != 1 || found[0] != (Shortage{Host: "host1", CPU: true}) {
		t.Fatalf("found %v", found)
	}
	moves := Relieve(s, found[0], nil).Moves
	if routes(moves) != "a2>host2" {
		t.Errorf("moves %q", routes(moves))
	}
	if found := watch.Find(s.after(moves).Hosts, s.Now.Add(2*cpuHold)); len(found) != 0 {
		t.Errorf("afterwards, found %v", found)
	}
}

func TestDecisionsWeighMemoryInUse(t *testing.T) {
	s := inUse([]float64{3.7, 3.7}, []float64{.1, .1, .1})
	if got := routes(Rebalance(s, 10).Moves); !strings.HasPrefix(got, "a1>host2") {
		t.Errorf("a rebalance moves %q", got)
	}
	for _, policy := range cluster.Placements() {
		req := Request{Need: res(0, 1, 1), Rules: cluster.Rules{Policy: policy}}
		if d := Place(s, req); d.Host != "host2" {
			t.Errorf("%s: %s", policy, d.Why)
		}
		if d := NewPlacer(s).Place(req); d.Host != "host2" {
			t.Errorf("%s with a placer: %s", policy, d.Why)
		}
	}
	if d := Place(s, Request{Need: res(0, 1, 1), Pin: "host1"}); d.Host != "host1" {
		t.Errorf("on request: %s", d.Why)
	}

	s = inUse([]float64{3.5}, []float64{4})
	if p := Consolidate(s, 0); !p.Empty() {
		t.Errorf("a consolidation fills a host: %s", p.Why)
	}
	if p := Drain(s, "host1"); routes(p.Moves) != "a1>host2" {
		t.Errorf("a drain does not use the headroom: %s", p.Why)
	}
	if p := Drain(inUse([]float64{5}, []float64{4}), "host1"); !strings.Contains(p.Why, "memory in use: needs 5G") {
		t.Errorf("a drain beyond the memory: %s", p.Why)
	}
	if spare := SparePercent(s.Hosts, []string{"host1"}, nil); spare != 6 {
		t.Errorf("%d%% would be spare without host1", spare)
	}
}

func TestDecisionsWeighDiskSpaceInUse(t *testing.T) {
	s := inUse([]float64{1}, []float64{1}, []float64{1, 1})
	s.Uses[11] = Use{Disk: 30 * gib}
	for h, used := range []int64{30, 80, 10} {
		s.Hosts[h].Disk = Fill{Size: 100 * gib, Used: used * gib}
	}
	if d := Place(s, Request{Need: res(0, 1, 1), Exclude: "host1"}); d.Host != "host3" {
		t.Errorf("a new container: %s", d.Why)
	}
	d := Place(s, Request{ID: 11, Need: s.Containers[0].Need(), Pin: "host2"})
	if !strings.Contains(d.Why, "disk space in use: needs 30G, 20G free") {
		t.Errorf("a migration: %s", d.Why)
	}
}

func TestConsolidationWaitsAfterRelief(t *testing.T) {
	s := inUse([]float64{1, 1, 1}, []float64{1})
	s.Containers[3].History = []cluster.Event{{What: cluster.EventMoved, At: s.Now, Why: forRelief + "host1"}}
	for _, step := range []struct {
		cooldowns time.Duration
		moves     string
	}{{0, ""}, {2, ""}, {2, "b1>host1"}} {
		s.Now = s.Now.Add(step.cooldowns * s.Cooldown)
		if got := routes(NextConsolidation(s, 0, nil, Consolidate).Moves); got != step.moves {
			t.Errorf("at %s, it moves %q, want %q", s.Now, got, step.moves)
		}
	}
}

func TestOvercommittedPlacementPrefersFreeMemoryToFreeReservations(t *testing.T) {
	s := inUse([]float64{5}, []float64{.5, .5, .5})
	if d := Place(s, Request{Need: res(0, 3, 1)}); d.Host != "host2" {
		t.Error(d.Why)
	}
}
