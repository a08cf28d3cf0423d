package state

import (
	"testing"

	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/cluster/billing"
)

func TestAContainerReservesItsDemand(t *testing.T) {
	const mib = 1 << 20
	c := create(101, "h1")
	c.Container.Limits.RAM = 1000 * mib
	c.Container.Rules.Guarantee = 50 * mib
	s := must(t, NewState(), append(threeHosts(), c)...)
	demand := func(ram int64) Command {
		return SetDemands{Demands: map[int]cluster.Demand{101: {MilliCPU: 10, RAM: ram * mib}, 999: {RAM: 1}}}
	}
	for i, step := range []struct {
		command  Command
		reserved int64
	}{
		{demand(100), 1000}, // the policy reserves by limits
		{SetPolicy{cluster.Policy{ReserveByDemand: true}}, 1000},
		{demand(100), 100},
		{demand(10), 50},
		{demand(5000), 1000},
		{demand(100), 100},
		{SetPolicy{cluster.Policy{ReserveByDemand: true, RAMPercent: 200}}, 200},
		{SetPolicy{}, 1000},
		{SetPolicy{cluster.Policy{ReserveByDemand: true}}, 1000}, // the old demand is forgotten
	} {
		s = must(t, s, step.command)
		if got := s.Reserved("h1").RAM / mib; got != step.reserved {
			t.Errorf("after step %d, it reserves %d MiB, want %d", i, got, step.reserved)
		}
		if billed := billing.RateOf(s.Container(101)).RAM; billed != 1000 {
			t.Errorf("after step %d, %d MiB are billed", i, billed)
		}
	}
	refuses(t, s, demand(-1), cluster.ErrInvalid)
}

func TestReliefMayExceedReservationsButNoGuarantee(t *testing.T) {
	s := must(t, NewState(), threeHosts()...)
	all := s.Free("h2").RAM
	for _, guarantee := range []int64{0, all} {
		leaving, full := create(101, "h1"), create(102, "h2")
		leaving.Container.Rules.Guarantee = leaving.Container.Limits.RAM
		full.Container.Limits.RAM = all
		full.Container.Rules.Guarantee = guarantee
		s := must(t, s, leaving, full)
		move := begin("m", 101, "h1", "h2", s.Container(101).Generation)
		refuses(t, s, move, cluster.ErrNoFit)
		move.Operation.Relief = true
		if guarantee > 0 {
			refuses(t, s, move, cluster.ErrNoFit)
		} else {
			must(t, s, move)
		}
	}
}
