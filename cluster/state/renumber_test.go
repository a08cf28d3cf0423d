package state

import (
	"errors"
	"fmt"
	"strings"
	"testing"

	"github.com/vzcluster/vzcluster/cluster"
)

func TestChangePool(t *testing.T) {
	change := func(subnet, first, last, gateway string) ChangePool {
		return ChangePool{Pool: cluster.AddressPool{Prefix: subnet, First: first, Last: last, Gateway: gateway}}
	}
	s := must(t, must(t, NewState(), threeHosts()...), change("10.8.0.0/24", "10.8.0.10", "10.8.0.99", "10.8.0.1"),
		create(101, "h1"), create(102, "h1"))
	for want, c := range map[string]ChangePool{
		"[10.9.0.10/24] [10.9.0.11/24]": change("10.9.0.0/24", "10.9.0.2", "10.9.0.99", "10.9.0.1"),
		"[10.9.0.12/24] [10.9.0.11/24]": change("10.9.0.0/24", "10.9.0.11", "10.9.0.99", "10.9.0.1"),
		"[10.8.0.10/16] [10.8.0.11/16]": change("10.8.0.0/16", "10.8.0.2", "10.8.9.9", "10.8.0.1"),
		"[10.8.0.12/24] [10.8.0.11/24]": change("10.8.0.0/24", "10.8.0.10", "10.8.0.99", "10.8.0.10"),
	} {
		s := must(t, s, c, create(103, "h1"))
		if got := fmt.Sprint(s.Container(101).Addresses, s.Container(102).Addresses); got != want {
			t.Errorf("%+v: got %s, want %s", c, got, want)
		}
		if third := s.Container(103).Addresses[0]; strings.Contains(want, third) || s.Network("").Pools[0] != c.Pool {
			t.Errorf("%+v: a new container has %s of %+v", c, third, s.Network("").Pools)
		}
	}

	if _, _, err := s.Apply(change("10.9.0.0/24", "10.9.0.2", "10.9.0.2", "")); !errors.Is(err, cluster.ErrConflict) {
		t.Errorf("one address for two containers: %v", err)
	}
	s = must(t, s, task("s", cluster.OpSnapshot, cluster.Task{Snapshot: "one"}))
	if _, _, err := s.Apply(change("10.9.0.0/24", "10.9.0.2", "10.9.0.9", "")); !errors.Is(err, cluster.ErrLocked) {
		t.Errorf("during an operation: %v", err)
	}
}

func TestChangePoolAfterARevokedGrant(t *testing.T) {
	s := must(t, must(t, NewState(), threeHosts()...), addProject("acme", cluster.Quota{}),
		createIn("acme", 101, "web"), withRules(cluster.ProjectRules{Networks: map[string]int64{}}),
		ChangePool{Pool: cluster.AddressPool{Prefix: "10.9.0.0/24", First: "10.9.0.2", Last: "10.9.0.99"}})
	if got := s.Container(101).Addresses; !strings.HasPrefix(got[0], "10.9.0.") {
		t.Errorf("it has %v", got)
	}
}

func TestRemovalOfTheGatewayNamesTheContainersThatKeepTheirRoute(t *testing.T) {
	pool := cluster.AddressPool{Prefix: "10.8.0.0/24", First: "10.8.0.10", Last: "10.8.0.99", Gateway: "10.8.0.1"}
	s := must(t, must(t, NewState(), threeHosts()...), ChangePool{Pool: pool}, create(101, "h1"),
		ReportContainer{ID: 101, Host: "h1", Generation: 1, State: cluster.Running})
	pool.Gateway = ""
	_, result, err := s.Apply(ChangePool{Pool: pool})
	if err != nil {
		t.Fatal(err)
	}
	if found := result.(Renumbering).Outdated(s); len(found) != 1 || !strings.Contains(found[0], "via 10.8.0.1") {
		t.Errorf("the warnings are %q", found)
	}
}
