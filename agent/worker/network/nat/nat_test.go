package nat

import (
	"testing"

	"github.com/vzcluster/vzcluster/cluster"
)

// A reset must never reach a connection that a container may still have.
func TestOutcomeForSockets(t *testing.T) {
	was := cluster.Container{Status: cluster.Status{
		Host: "a", HasLayer: true, State: cluster.Running, Desired: cluster.WantRunning, Epoch: 1,
	}}
	for name, c := range map[string]struct {
		change func(*cluster.Container)
		want   outcome
	}{
		"migrated":       {func(c *cluster.Container) { c.Host, c.Generation = "b", 2 }, kept},
		"suspended":      {func(c *cluster.Container) { c.State, c.Epoch = cluster.Suspended, 2 }, kept},
		"about to start": {func(c *cluster.Container) { c.State, c.Epoch = cluster.Stopped, 2 }, kept},
		"restarted":      {func(c *cluster.Container) { c.Epoch = 2 }, doubted},
		"failed over":    {func(c *cluster.Container) { c.Host, c.Restarted = "b", 1 }, doubted},
		"stopped": {
			func(c *cluster.Container) { c.State, c.Desired = cluster.Stopped, cluster.WantStopped }, lost,
		},
		"failed": {func(c *cluster.Container) { c.State = cluster.Failed }, lost},
	} {
		now := was
		if c.change(&now); outcomeOf(&was, &now) != c.want {
			t.Errorf("%s: got %d, want %d", name, outcomeOf(&was, &now), c.want)
		}
	}
	if got := outcomeOf(&was, nil); got != lost {
		t.Errorf("destroyed: got %d", got)
	}
}

func TestOnlyTheFirstBootIsSkipped(t *testing.T) {
	record := func(s cluster.ContainerState, restarted int) *cluster.Container {
		return &cluster.Container{Status: cluster.Status{
			HasLayer: true, State: s, Desired: cluster.WantRunning, Restarted: restarted,
		}}
	}
	starting, running := record(cluster.Starting, 0), record(cluster.Running, 0)
	for name, c := range map[string]struct {
		records []*cluster.Container
		want    int // changes that affect sockets
	}{
		"first boot":        {[]*cluster.Container{nil, {}, starting, starting, running}, 0},
		"second boot":       {[]*cluster.Container{nil, starting, running, starting, running}, 1},
		"unknown past":      {[]*cluster.Container{starting, running}, 1},
		"restart meanwhile": {[]*cluster.Container{nil, starting, record(cluster.Running, 1)}, 1},
		"failed boot":       {[]*cluster.Container{nil, starting, record(cluster.Failed, 0)}, 1},
		"destroyed":         {[]*cluster.Container{nil, starting, nil}, 1},
	} {
		fresh, got := firstBoots{}, 0
		for i, now := range c.records[1:] {
			if fresh.affects(101, c.records[i], now) {
				got++
			}
		}
		if got != c.want || len(fresh) != 0 {
			t.Errorf("%s: %d changes affect sockets, want %d; %v is left", name, got, c.want, fresh)
		}
	}
}
