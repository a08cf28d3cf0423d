package upgrade

import (
	"strings"
	"testing"

	"github.com/vzcluster/vzcluster/cluster"
)

func TestSlowRestart(t *testing.T) {
	var plain cluster.Container
	plain.Host, plain.State = "host1", cluster.Running
	leased, stopped, elsewhere := plain, plain, plain
	leased.Name, leased.HA.Ready, stopped.State, elsewhere.Host = "db", true, cluster.Stopped, "host2"
	for name, c := range map[string]struct {
		first, other cluster.Container
		others       int
		waits        bool
	}{
		"at the limit":             {leased, plain, maxRunning - 1, false},
		"above the limit":          {leased, plain, maxRunning, true},
		"without a lease":          {plain, plain, maxRunning, false},
		"the others are stopped":   {leased, stopped, maxRunning, false},
		"the others are on a peer": {leased, elsewhere, maxRunning, false},
	} {
		containers := []*cluster.Container{&c.first}
		for range c.others {
			containers = append(containers, &c.other)
		}
		got := strings.Join(slowRestart(containers, "host1"), "; ")
		if (got != "") != c.waits || strings.Contains(got, "fence db") != c.waits {
			t.Errorf("%s: the upgrade waits for %q", name, got)
		}
	}
}
