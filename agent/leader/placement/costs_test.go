package placement

import (
	"fmt"
	"testing"
	"time"

	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/cluster/state"
	"github.com/vzcluster/vzcluster/scheduler"
)

func TestSpeedOfALink(t *testing.T) {
	link := scheduler.Link{From: "a", To: "b"}
	start := time.Now()
	migration := func(bytes, layer int64) *cluster.Operation {
		return &cluster.Operation{
			Kind: cluster.OpMigrate, Status: cluster.OpDone, From: "a",
			Started: start.Add(time.Second), Ended: start.Add(time.Minute),
			Migration: cluster.Migration{
				To: "b", Result: &cluster.MoveResult{Bytes: bytes, Layer: layer, Memory: 1, TotalMS: 10_000},
			},
		}
	}
	type ops = []*cluster.Operation
	for name, c := range map[string]struct {
		ops         ops
		limit       cluster.BitRate
		probe, want float64 // the second probe, if any
	}{
		"a whole copy":         {ops: ops{migration(7e8, 7e8)}, want: 7e7},
		"a tiny copy":          {ops: ops{migration(1e6, 1e6)}, want: 1e8},
		"only the changes":     {ops: ops{migration(7e8, 7e9)}, want: 1e8},
		"a shared link":        {ops: ops{migration(7e8, 7e8), migration(7e8, 7e8)}, want: 1e8},
		"a rate limit":         {ops: ops{migration(7e8, 7e8)}, limit: 8e8, want: 1e8},
		"the link is the same": {ops: ops{migration(7e8, 7e8)}, probe: 1.1e8, want: 7e7},
		"the link has changed": {ops: ops{migration(7e8, 7e8)}, probe: 1e7, want: 1e7},
	} {
		var k CostCache
		k.claim(state.NewState(), start, nil)
		k.recordProbe(link, 1e8, c.limit, start)
		k.learn(c.ops)
		if c.probe > 0 {
			k.recordProbe(link, c.probe, c.limit, start.Add(time.Hour))
		}
		if got := k.links[link].speed; got != c.want {
			t.Errorf("%s: %g bytes per second, want %g", name, got, c.want)
		}
	}
}

func TestProbesAreBounded(t *testing.T) {
	var moves []cluster.Move
	for i := range 100 {
		moves = append(moves, cluster.Move{From: "a", To: fmt.Sprint(i)})
	}
	var k CostCache
	since := time.Now().Add(-time.Minute)
	if hosts, links := k.claim(state.NewState(), since, moves); len(hosts) != 1 || len(links) != maxProbes {
		t.Errorf("surveys %v, and probes %v", hosts, links)
	}
	if hosts, links := k.claim(state.NewState(), since, moves[:maxProbes]); len(hosts)+len(links) > 0 {
		t.Errorf("surveys %v and probes %v again", hosts, links)
	}
}
