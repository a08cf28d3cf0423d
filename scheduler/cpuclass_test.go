package scheduler

import (
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"

	"github.com/vzcluster/vzcluster/cluster"
)

// withClasses gives each host the class that its letter in classes names.
func withClasses(s Snapshot, classes string) Snapshot {
	for i := range s.Hosts {
		s.Hosts[i].CPUClass = classes[i : i+1]
	}
	return s
}

// routes formats moves as "web>host2 db>host3!", in which "!" marks a restart.
func routes(moves []cluster.Move) string {
	var parts []string
	for _, m := range moves {
		parts = append(parts, m.Name+">"+m.To+map[string]string{cluster.ModeNearLive: "!"}[m.Mode])
	}
	return strings.Join(parts, " ")
}

func TestMigrationPrefersTheCPUClass(t *testing.T) {
	s := withClasses(snapshot(three, ct(1, "web", "host1", res(1, 2, 1)), ct(2, "db", "host3", res(1, 5, 1))), "aba")
	req := Request{ID: 1, Need: s.Containers[0].Need(), Exclude: "host1"}
	if d := Place(s, req); d.Host != "host3" {
		t.Errorf("within the class: %s", d.Why)
	}
	s.Hosts[2].Alive = false
	if d := Place(s, req); d.Host != "host2" || !strings.Contains(d.Why, "another CPU class") {
		t.Errorf("as a last resort: %s", d.Why)
	}
}

func TestDrainWithCPUClasses(t *testing.T) {
	for _, tt := range []struct {
		name       string
		state      cluster.ContainerState // of small
		saved      string                 // the class of its memory
		mayRestart bool
		want, why  string
	}{
		{"running", cluster.Running, "", false, "big>host3", NeedsRestart + " on host2"},
		{"with restarts", cluster.Running, "", true, "big>host3 small>host2!", "takes 2 migrations"},
		{"stopped", cluster.Stopped, "", false, "big>host3 small>host2", "takes 2 migrations"},
		{"suspended", cluster.Suspended, "a", false, "big>host3", "must be resumed or stopped"},
		{"suspended, with restarts", cluster.Suspended, "a", true, "big>host2! small>host3", "takes 2 migrations"},
		{"suspended before the CPU changed", cluster.Suspended, "b", false, "big>host3 small>host2", "takes 2"},
	} {
		s := withClasses(snapshot(three,
			ct(1, "big", "host1", res(1, 3, 1)), ct(2, "small", "host1", res(1, 2, 1)),
			ct(3, "db", "host3", res(1, 4, 1))), "aba")
		s.Containers[1].State, s.Containers[1].SavedCPUClass, s.MayRestart = tt.state, tt.saved, tt.mayRestart
		if p := Drain(s, "host1"); routes(p.Moves) != tt.want || !strings.Contains(p.Why, tt.why) {
			t.Errorf("%s: %s: %s", tt.name, routes(p.Moves), p.Why)
		}
	}
}

func TestOptionalPlansRestartOnlyAsLastResort(t *testing.T) {
	small, large := res(0.5, 1, 1), res(1, 3, 1)
	for _, tt := range []struct {
		name          string
		plan          func(Snapshot) Plan
		containers    []cluster.Container
		alone, paired string // the moves with restarts allowed, if host3 has another class, and that of host1
	}{
		{
			"rebalance", func(s Snapshot) Plan { return Rebalance(s, 50) },
			[]cluster.Container{ct(1, "a", "host1", large), ct(2, "b", "host1", large), ct(3, "c", "host3", small)},
			"a>host2!", "a>host3",
		},
		{
			"consolidate", func(s Snapshot) Plan { return Consolidate(s, 0) },
			[]cluster.Container{
				ct(1, "a", "host1", small), ct(2, "b", "host2", res(1, 7, 1)), ct(3, "c", "host3", large),
			},
			"a>host2!", "a>host3",
		},
	} {
		s := withClasses(snapshot(three, tt.containers...), "abc")
		if p := tt.plan(s); !p.Empty() || !strings.Contains(p.Why, "needs a restart (--offline)") {
			t.Errorf("%s without restarts: %s: %s", tt.name, routes(p.Moves), p.Why)
		}
		s.MayRestart = true
		if got := routes(tt.plan(s).Moves); got != tt.alone {
			t.Errorf("%s with restarts: %s", tt.name, got)
		}
		if got := routes(tt.plan(withClasses(s, "aba")).Moves); got != tt.paired {
			t.Errorf("%s with a host of the same class: %s", tt.name, got)
		}
	}
}

// A failover boots the container, so a host of any class helps to survive a loss.
func TestSurvivalIgnoresCPUClasses(t *testing.T) {
	s := withClasses(snapshot(three, ct(1, "web", "host1", res(1, 2, 1))), "aab")
	s.Policy.Survive = true
	if p := Drain(s, "host1"); routes(p.Moves) != "web>host2" {
		t.Error(p.Why)
	}
}

// In random clusters, no plan takes processes to another class, and none restarts a container without permission.
func TestPlansNeverMoveProcessesAcrossCPUClasses(t *testing.T) {
	moved, restarted := map[string]int{}, 0
	for seed := range uint64(200) {
		r := rand.New(rand.NewPCG(seed, 0))
		var hosts []string
		var cs []cluster.Container
		classes, class := "", map[string]string{}
		for h := range 3 + r.IntN(12) { // above exactHosts, consolidation uses other algorithms
			name, letter := fmt.Sprintf("host%02d", h), string(rune('a'+r.IntN(3)))
			hosts, classes, class[name] = append(hosts, name), classes+letter, letter
			for range 1 + r.IntN(3) {
				c := ct(len(cs)+1, fmt.Sprint("c", len(cs)), name, res(0.5, 0.5+2*r.Float64(), 1))
				c.State = []cluster.ContainerState{
					cluster.Running, cluster.Running, cluster.Suspended, cluster.Stopped,
				}[r.IntN(4)]
				cs = append(cs, c)
			}
		}
		s := withClasses(snapshot(hosts, cs...), classes)
		urgent := Request{Need: res(1, 7.6, 1), Rules: cluster.Rules{Priority: 1, Preempt: cluster.PreemptOffline}}
		plans := map[string]Plan{"preempt": Preempt(s, urgent).Plan}
		s.MayRestart = seed%2 == 0
		plans["drain"], plans["rebalance"], plans["consolidate"] =
			Drain(s, hosts[0]), Rebalance(s, 5), Consolidate(s, 0)
		plans["saved"] = Arrange(s, []cluster.Move{{Container: 1, To: hosts[1]}})
		for kind, p := range plans {
			for _, m := range p.Moves {
				state, restarts := cs[m.Container-1].State, m.Mode == cluster.ModeNearLive
				needs := class[m.From] != class[m.To] && state != cluster.Stopped
				if needs != restarts || restarts && (!s.MayRestart || kind == "preempt" || state != cluster.Running) {
					t.Fatalf("seed %d: %s moves a container that is %s: %+v", seed, kind, state, m)
				}
				if moved[kind]++; restarts {
					restarted++
				}
			}
		}
	}
	if len(moved) != 5 || restarted == 0 {
		t.Errorf("the clusters are too easy: %v, %d restarts", moved, restarted)
	}
}

func TestPlansAvoidOlderKernels(t *testing.T) {
	for _, tt := range []struct {
		state      cluster.ContainerState
		needs      cluster.KernelFeatures
		mayRestart bool
		want, why  string
	}{
		{cluster.Running, "mseal,MAP_DROPPABLE", false, "", "restart for the older kernel"},
		{cluster.Running, "MAP_DROPPABLE", true, "web>host2!", ""},
		{cluster.Running, "mseal", true, "web>host2", ""},
		{cluster.Sleeping, "MAP_DROPPABLE", true, "", "can go to the older kernel"},
		{cluster.Stopped, "MAP_DROPPABLE", false, "web>host2", ""},
	} {
		s := withClasses(snapshot(three[:2], ct(1, "web", "host1", res(1, 2, 1))), "aa")
		s.Hosts[1].KernelLacks = "MAP_DROPPABLE,SO_PASSRIGHTS"
		s.Containers[0].State, s.MayRestart = tt.state, tt.mayRestart
		s.KernelNeeds = map[int]cluster.KernelFeatures{1: tt.needs}
		if p := Drain(s, "host1"); routes(p.Moves) != tt.want || !strings.Contains(p.Why, tt.why) {
			t.Errorf("%+v: %s: %s", tt, routes(p.Moves), p.Why)
		}
	}

	s := withClasses(snapshot(three, ct(1, "web", "host1", res(1, 1, 1)), ct(2, "db", "host3", res(1, 5, 1))), "aaa")
	s.KernelNeeds, s.Hosts[1].KernelLacks = map[int]cluster.KernelFeatures{1: "mseal"}, "mseal"
	if d := Place(s, Request{ID: 1, Need: s.Containers[0].Need(), Exclude: "host1"}); d.Host != "host3" {
		t.Errorf("a migration without a target: %s", d.Why)
	}
	s.Hosts[2].KernelLacks = "mseal"
	if p := Consolidate(s, 100); strings.Contains(routes(p.Moves), "web") {
		t.Errorf("a consolidation: %s", routes(p.Moves))
	}
}
