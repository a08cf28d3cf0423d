package confine

import (
	"testing"

	"github.com/vzcluster/vzcluster/agent/rpc"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/cluster/state"
)

func TestProjectsChooseNoMAC(t *testing.T) {
	p := &policy{
		state:  state.NewState,
		caller: rpc.Caller{User: "ann", Role: cluster.RoleAdmin, Project: "acme", Confined: true},
	}
	const chosen = "bc:24:11:00:00:01"
	with := func(macs ...string) (s cluster.Spec) {
		for _, mac := range macs {
			s.NICs = append(s.NICs, cluster.NIC{MAC: mac})
		}
		return s
	}
	for name, c := range map[string]struct {
		old, now cluster.Spec
		allowed  bool
	}{
		"eth0":                {now: cluster.Spec{MAC: chosen}},
		"eth0 back to auto":   {old: cluster.Spec{MAC: chosen}},
		"another interface":   {now: with("", chosen)},
		"beside a chosen one": {with(chosen), with(chosen, ""), true},
		"an assigned one":     {now: with(cluster.MACOf(101, 1)), allowed: true},
	} {
		if err := p.checkSpec(c.old, c.now); (err == nil) != c.allowed {
			t.Errorf("%s: %v", name, err)
		}
	}
}
