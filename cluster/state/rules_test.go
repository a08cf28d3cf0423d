package state

import (
	"testing"

	"github.com/vzcluster/vzcluster/cluster"
)

func grouped(id int, host string, limit int) CreateContainer {
	c := create(id, host)
	c.Container.Rules = cluster.Rules{Group: "web", MaxPerHost: limit}
	return c
}

func with(c CreateContainer, r cluster.Rules) CreateContainer { c.Container.Rules = r; return c }

func TestRulesAreKept(t *testing.T) {
	zones := []Command{
		UpdateHost{Name: "h1", Labels: map[string]string{"zone": "a"}},
		UpdateHost{Name: "h2", Labels: map[string]string{"zone": "a"}},
	}
	one, many, capacity, small :=
		int64(1), cluster.Rules{Group: "web"}, int64(1), cluster.Rules{Group: "web", MaxPerHost: 1}
	testRefusals(t, []refused{
		{
			"max per host",
			[]Command{grouped(101, "h1", 1)},
			grouped(102, "h1", 1), cluster.ErrNoFit,
			"group web already has 1 on the host",
		},
		{
			"the limit of the one that is there",
			[]Command{grouped(101, "h1", 1)},
			grouped(102, "h1", 0),
			cluster.ErrNoFit, "group web",
		},
		{
			"max per zone", append(zones, with(create(101, "h1"), cluster.Rules{Group: "web", MaxPerZone: 1})),
			with(create(102, "h2"), cluster.Rules{Group: "web", MaxPerZone: 1}), cluster.ErrNoFit,
			"group web already has 1 in the zone",
		},
		{
			"a migration to a host of the same group",
			[]Command{grouped(101, "h1", 1), grouped(102, "h2", 1)},
			begin("m", 101, "h1", "h2", 1), cluster.ErrNoFit, "group web",
		},
		{
			"on its way counts",
			[]Command{grouped(101, "h1", 1), begin("m", 101, "h1", "h2", 1)},
			grouped(102, "h2", 1), cluster.ErrNoFit, "group web",
		},
		{"pinned", nil, with(create(101, "h1"), cluster.Rules{Pinned: "h2"}), cluster.ErrNoFit, "pinned to h2"},
		{
			"constraint", nil, with(create(101, "h1"),
				cluster.Rules{
					Constraints: []cluster.Constraint{{Key: "zone", Op: cluster.OpIn, Values: []string{"a"}}},
				}), cluster.ErrNoFit, "zone=a not met",
		},
		{
			"new rules",
			[]Command{grouped(101, "h1", 0), grouped(102, "h1", 0)},
			SetContainer{ID: 101, Values: cluster.ValuesOf(small)},
			cluster.ErrNoFit, "new rules do not allow",
		},
		{
			"containers",
			[]Command{SetHost{Name: "h1", MaxContainers: &one}, create(101, "h1")},
			create(102, "h1"),
			cluster.ErrNoFit, "the limit allows 0 more",
		},
		{
			"kept for the host",
			[]Command{SetHost{Name: "h1", Reserve: &cluster.Resources{RAM: 7 * gib / 2}}},
			create(101, "h1"), cluster.ErrNoFit, "memory",
		},
		{
			"guarantees",
			[]Command{
				SetPolicy{cluster.Policy{RAMPercent: 400}},
				SetHost{Name: "h1", Reserve: &cluster.Resources{RAM: 3 * gib}},
				with(create(101, "h1"), cluster.Rules{Guarantee: gib}),
			},
			with(create(102, "h1"), cluster.Rules{Guarantee: gib}), cluster.ErrNoFit,
			"guaranteed memory: needs 1G, 0 free",
		},
		{
			"guarantee above the limit", nil, with(create(101, "h1"), cluster.Rules{Guarantee: 2 * gib}),
			cluster.ErrInvalid, "more than the container may use",
		},
		{
			"limit without a group", nil, with(create(101, "h1"), cluster.Rules{MaxPerHost: 1}), cluster.ErrInvalid,
			"require --group",
		},
		{
			"negative limit", nil, with(create(101, "h1"), cluster.Rules{Group: "a", MaxPerZone: -1}),
			cluster.ErrInvalid, "cannot be negative",
		},
		{"priority", nil, with(create(101, "h1"), cluster.Rules{Priority: 1001}), cluster.ErrInvalid, "priority"},
		{
			"policy", nil, with(create(101, "h1"), cluster.Rules{Policy: "tight"}), cluster.ErrInvalid,
			"invalid placement policy",
		},
		{
			"group as a constraint", nil,
			with(create(101, "h1"),
				cluster.Rules{
					Constraints: []cluster.Constraint{{Key: "group", Op: cluster.OpIn, Values: []string{"a"}}},
				}), cluster.ErrInvalid, "affinity",
		},
		{
			"operator", nil, with(create(101, "h1"),
				cluster.Rules{Constraints: []cluster.Constraint{{Key: "zone", Op: "like", Values: nil}}}),
			cluster.ErrInvalid, "invalid operator",
		},
		{
			"weight", nil, with(create(101, "h1"),
				cluster.Rules{Affinities: []cluster.Affinity{
					{Constraint: cluster.Constraint{Key: "zone", Op: cluster.OpExists, Values: nil}, Weight: 0},
				}}), cluster.ErrInvalid, "weight",
		},
		{
			"window", nil, with(create(101, "h1"), cluster.Rules{Window: cluster.Window{From: 1440}}),
			cluster.ErrInvalid, "window",
		},
		{
			"cluster policy", nil,
			SetPolicy{cluster.Policy{Placement: "tight"}},
			cluster.ErrInvalid,
			"invalid placement policy",
		},
		{"percent", nil, SetPolicy{cluster.Policy{CPUPercent: -5}}, cluster.ErrInvalid, "invalid overcommit"},
		{"reserve", nil, SetHost{Name: "h1", Reserve: &cluster.Resources{RAM: -1}}, cluster.ErrInvalid, "negative"},
		{"host unknown", nil, SetHost{Name: "h9"}, cluster.ErrNotFound, "h9"},
	})
	s := must(t, NewState(), threeHosts()...)
	s = must(t, s, append(zones, grouped(101, "h1", 1), begin("m", 101, "h1", "h2", 1), CommitMigration{"m"},
		FinishMigration{Operation: "m"})...)
	s = must(t, s, SetContainer{ID: 101, Values: cluster.ValuesOf(many)}, grouped(102, "h2", 0),
		SetHost{Name: "h3", MaxContainers: &capacity}, create(103, "h3"))
	// It stays in its zone.
	s = must(t, s, with(create(104, "h1"), cluster.Rules{Group: "db", MaxPerZone: 1}), begin("n", 104, "h1", "h2", 1))
	unchanged(t, s, SetContainer{ID: 101, Values: cluster.ValuesOf(cluster.Rules{Group: "web"})})
	unchanged(t, s, SetPolicy{})
}
