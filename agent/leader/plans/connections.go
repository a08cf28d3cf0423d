package plans

import (
	"context"
	"fmt"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/agent/peer"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/cluster/state"
)

// flowsOn counts the connections through NAT that depend on a host. A host that is down has none.
func (pl *Planner) flowsOn(ctx context.Context, host string) (count peer.FlowCount, err error) {
	ctx, cancel := context.WithTimeout(ctx, peer.DialTimeout)
	defer cancel()
	if pl.Peers.Alive(host) {
		err = pl.Peers.Call(ctx, host, api.RoutePeerFlows, nil, &count)
	}
	return count, err
}

// Progress returns what a plan waits for besides its migrations, or nil.
func (pl *Planner) Progress(plan string) *cluster.Progress {
	if what, ok := pl.waiting.Load(plan); ok {
		return &cluster.Progress{Stages: []cluster.Stage{{Name: what.(string)}}}
	}
	return nil
}

// releaseFlows makes an emptied host end its connections through NAT, unless the plan is stopped first. off says that
// the host is about to go off. It returns a sentence for the user if any connection did not close by itself. After an
// error, connections may still depend on the host.
func (ex *Executor) releaseFlows(ctx context.Context, plan, host string, off bool) (notes []string, err error) {
	if count, _ := ex.Planner.flowsOn(ctx, host); count.Open > 0 {
		ex.Planner.waiting.Store(plan, fmt.Sprintf("waiting up to %g s for %s through NAT on %s to close",
			count.WaitSeconds, connections(count.Open), host))
		defer ex.Planner.waiting.Delete(plan)
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	go func() {
		defer cancel()
		_ = ex.Store.WaitFor(ctx, func(*state.State) bool { return !ex.isRunning(plan) })
	}()
	ended, err := ex.Power.ReleaseFlows(ctx, host, off)
	if ended > 0 {
		notes = append(notes, fmt.Sprintf("%s through NAT on %s did not close and had to be reset; "+
			"a floating address keeps connections", connections(ended), host))
	}
	return notes, err
}

func connections(n int) string {
	if n == 1 {
		return "1 connection"
	}
	return fmt.Sprintf("%d connections", n)
}
