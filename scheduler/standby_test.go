package scheduler

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"pgregory.net/rapid"

	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/cluster/state"
)

// haCluster is a real state, which checks every decision again.
type haCluster struct {
	t interface{ Fatalf(string, ...any) }
	s *state.State
}

// newHACluster returns hosts h1, h2 and so on in the given zones, each with memory for slots containers.
func newHACluster(t interface{ Fatalf(string, ...any) }, slots int64, zones ...string) *haCluster {
	w := &haCluster{t, state.NewState()}
	for i, zone := range zones {
		h := cluster.Host{
			Name: fmt.Sprint("h", i+1), Address: fmt.Sprintf("10.0.0.%d:1", i+1),
			Labels:   map[string]string{cluster.ZoneLabel: zone},
			Capacity: cluster.Resources{MilliCPU: 4000, RAM: slots << 30, Disk: 1 << 40},
		}
		if i == 0 {
			w.must(state.InitCluster{
				Host: h, Settings: cluster.Settings{
					ID: "c", Pool: "10.1.0.0/16", PoolFirst: "10.1.0.2", PoolLast: "10.1.9.0",
				},
			})
			continue
		}
		w.must(state.AddToken{Token: cluster.Token{ID: h.Name, Hash: "h", Expires: time.Unix(1, 0)}})
		w.must(state.AddHost{Host: h, TokenID: h.Name})
	}
	w.must(state.PutTemplate{Template: cluster.Template{
		Name: "deb", Digest: "sha256:" + strings.Repeat("a", 64), Init: []string{"/init"}, Hosts: []string{"h1"},
	}})
	return w
}

func (w *haCluster) must(c state.Command) any {
	next, result, err := w.s.Apply(c)
	if created, ok := result.([]state.Created); ok {
		err = created[0].Err
	}
	if err != nil {
		w.t.Fatalf("the state refuses %+v: %v", c, err)
	}
	w.s = next
	return result
}

func (w *haCluster) snapshot() Snapshot {
	snap := Snapshot{Policy: w.s.Policy()}
	for _, h := range w.s.Hosts() {
		snap.Hosts = append(snap.Hosts, HostView{
			Name: h.Name, State: h.State, Alive: true, Labels: h.Labels, Power: h.Power.Method,
			Capacity: w.s.Policy().Offer(h), Reserved: w.s.Reserved(h.Name),
		})
	}
	for _, c := range w.s.Containers() {
		snap.Containers = append(snap.Containers, *c)
	}
	return snap
}

func haSpec(slots int64, ha bool) cluster.Container {
	c := cluster.Container{Spec: cluster.Spec{Template: "deb", Limits: cluster.Limits{RAM: slots << 30}}}
	if ha {
		c.RPOMS = 5000
	}
	return c
}

func (w *haCluster) create(c cluster.Container, host, standby string) *cluster.Container {
	create := state.CreateContainers{
		Specs: []cluster.Container{c}, Items: []state.NewContainer{{Host: host, Standby: standby}},
	}
	return w.must(create).([]state.Created)[0].Container
}

func (w *haCluster) run(plan Plan) {
	for _, m := range plan.Moves {
		c := w.s.Container(m.Container)
		id := fmt.Sprint(c.ID, "-", c.Generation)
		w.must(state.BeginMigration{Operation: cluster.Operation{
			ID: id, Container: c.ID, Generation: c.Generation, From: m.From, Migration: cluster.Migration{To: m.To},
		}})
		w.must(state.CommitMigration{Operation: id})
		w.must(state.FinishMigration{Operation: id})
	}
	for _, m := range plan.Standbys {
		w.must(state.AssignStandby{ID: m.Container, Serial: w.s.Container(m.Container).HA.Serial, Host: m.To})
	}
}

func (w *haCluster) zonesDiffer(c *cluster.Container) bool {
	return c.HA.Standby != "" && w.s.Host(c.Host).Zone() != w.s.Host(c.HA.Standby).Zone()
}

func TestPlaceStandby(t *testing.T) {
	for _, tc := range []struct {
		name  string
		rules cluster.Rules
		req   StandbyRequest
		want  string
	}{
		{name: "another zone before free capacity", want: "h4"},
		{name: "the preferred host", req: StandbyRequest{Prefer: "h3"}, want: "h3"},
		{name: "another zone before the preferred host", req: StandbyRequest{Prefer: "h2"}, want: "h4"},
		{
			name: "the same zone before hosts that a plan empties", req: StandbyRequest{Avoid: []string{"h3", "h4"}},
			want: "h2",
		},
		{
			name: "constraints", rules: cluster.Rules{
				Constraints: []cluster.Constraint{{Key: "zone", Op: cluster.OpIn, Values: []string{"a"}}},
			}, want: "h2",
		},
		{name: "it is not counted in its own group", rules: cluster.Rules{Group: "g", MaxPerZone: 1}, want: "h2"},
		{
			name: "never the owner",
			rules: cluster.Rules{
				Constraints: []cluster.Constraint{{Key: "name", Op: cluster.OpIn, Values: []string{"h1"}}},
			},
		},
	} {
		w := newHACluster(t, 8, "a", "a", "b", "b")
		member := haSpec(1, false)
		member.Rules.Group = "g"
		w.create(member, "h4", "")
		w.create(haSpec(2, false), "h3", "")
		c := haSpec(1, true)
		c.Rules = tc.rules
		tc.req.Container = w.create(c, "h1", "")
		if d := NewPlacer(w.snapshot()).PlaceStandby(tc.req); d.Host != tc.want {
			t.Errorf("%s: got %q (%s), want %q", tc.name, d.Host, d.Why, tc.want)
		}
	}
}

func TestMigrationAvoidsTheStandbyUnlessNothingElseFits(t *testing.T) {
	w := newHACluster(t, 4, "", "", "")
	c := w.create(haSpec(1, true), "h1", "h2")
	w.create(haSpec(3, false), "h3", "")
	req := Request{ID: c.ID, Need: c.Need(), Exclude: "h1"}
	if d := Place(w.snapshot(), req); d.Host != "h3" {
		t.Errorf("with capacity on h3: %+v", d)
	}
	w.create(haSpec(1, false), "h3", "")
	w.create(haSpec(3, false), "h2", "")
	plan := Drain(w.snapshot(), "h1")
	if len(plan.Moves) != 1 || plan.Moves[0].To != "h2" || len(plan.Standbys) != 1 || plan.Standbys[0].To != "" ||
		!strings.Contains(plan.Why, "without a standby") {
		t.Fatalf("when only the standby's reservation is left: %+v", plan)
	}
	w.run(plan)
}

func TestDrainKeepsTheStandbyOfADeadOwner(t *testing.T) {
	w := newHACluster(t, 4, "", "", "")
	w.create(haSpec(1, true), "h1", "h2")
	snap := w.snapshot()
	snap.Hosts[0].Alive, snap.Containers[0].HA.Ready = false, true
	if plan := Drain(snap, "h2"); !plan.Empty() || len(plan.Unplaced) != 1 {
		t.Errorf("the drain is %+v", plan)
	}
	if plan := Consolidate(snap, 0); !plan.Empty() {
		t.Errorf("the consolidation is %+v", plan)
	}
}

func TestConsolidateMovesStandbys(t *testing.T) {
	w := newHACluster(t, 8, "", "", "")
	w.create(haSpec(1, true), "h1", "h3")
	w.create(haSpec(4, false), "h1", "")
	w.create(haSpec(4, false), "h2", "")
	plan := Consolidate(w.snapshot(), 0)
	if len(plan.Moves) != 0 || len(plan.Standbys) != 1 || plan.Standbys[0].To != "h2" ||
		!slices.Equal(plan.Freed, []string{"h3"}) {
		t.Errorf("the plan is %+v", plan)
	}
}

func TestCapacityCountsStandbys(t *testing.T) {
	w := newHACluster(t, 4, "", "", "")
	w.create(haSpec(3, true), "h1", "h2")
	need := new(haSpec(1, false)).Need()
	if got := Capacity(w.snapshot(), Request{Need: need}); got.Now != 6 || got.AfterAny != 2 {
		t.Errorf("without --ha: %+v, want 6 and 2", got)
	}
	if got := Capacity(w.snapshot(), Request{Need: need, HA: true}); got.Now != 2 {
		t.Errorf("with --ha: %+v, want 2, because h3 cannot hold both copies", got)
	}
}

// The state accepts every placement and every plan, freed hosts hold nothing, and optional plans keep each container
// as far from its standby as it was.
func TestPlansWithStandbys(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		w := newHACluster(t, 8, rapid.SliceOfN(rapid.SampledFrom([]string{"a", "b"}), 2, 12).Draw(t, "zones")...)
		w.must(state.SetPolicy{Policy: cluster.Policy{Survive: rapid.Bool().Draw(t, "survive")}})
		placer := NewPlacer(w.snapshot())
		for range rapid.IntRange(1, 14).Draw(t, "containers") {
			c := haSpec(rapid.Int64Range(1, 4).Draw(t, "size"), rapid.Bool().Draw(t, "ha"))
			if rapid.IntRange(0, 3).Draw(t, "grouped") == 3 {
				c.Rules = cluster.Rules{Group: "g", MaxPerHost: 1}
			}
			if d := placer.Place(Request{Need: c.Need(), Rules: c.Rules, HA: c.HighlyAvailable()}); d.Host != "" {
				placer.Put(d)
				if w.create(c, d.Host, d.Standby).HighlyAvailable() != (d.Standby != "") {
					t.Fatalf("%+v was placed as %+v", c.HA, d)
				}
			}
		}
		before, kind := *w, rapid.SampledFrom([]string{"drain", "consolidate", "rebalance"}).Draw(t, "plan")
		plan := map[string]func(Snapshot) Plan{
			"drain":       func(s Snapshot) Plan { return Drain(s, "h1") },
			"consolidate": func(s Snapshot) Plan { return Consolidate(s, 0) },
			"rebalance":   func(s Snapshot) Plan { return Rebalance(s, 1) },
		}[kind](w.snapshot())
		w.run(plan)
		for _, h := range plan.Freed {
			if w.s.Reserved(h) != (cluster.Resources{}) {
				t.Fatalf("%s is not empty after %+v", h, plan)
			}
		}
		for _, c := range w.s.HighlyAvailable() {
			announced := slices.ContainsFunc(plan.Standbys,
				func(m cluster.StandbyMove) bool { return m.Container == c.ID && m.To == "" })
			if c.HA.Standby == "" && (kind != "drain" || !announced) {
				t.Fatalf("%s has no standby after %+v", c.Ref(), plan)
			}
			if kind != "drain" && before.zonesDiffer(before.s.Container(c.ID)) && !w.zonesDiffer(c) {
				t.Fatalf("%s shares a zone with its standby after %+v", c.Ref(), plan)
			}
		}
	})
}
