package plans

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/cluster/state"
)

// obsoletePreemption returns why a preemption plan is obsolete, or "".
func (ex *Executor) obsoletePreemption(plan *cluster.Operation) string {
	s := ex.Store.State()
	c := s.Container(plan.Container)
	h := s.Host(plan.Host)
	switch {
	case c == nil:
		return "the waiting container no longer exists"
	case !c.Waiting():
		return c.Name + " was placed on " + c.Host
	case h == nil || h.State != cluster.HostActive:
		return plan.Host + " no longer accepts containers"
	case !ex.Peers.Healthy(plan.Host):
		return plan.Host + ", the host being freed, is " + ex.Peers.Condition(plan.Host)
	}
	return ""
}

// finishPreemption places the waiting container on the freed host and ends the plan.
func (ex *Executor) finishPreemption(ctx context.Context, plan *cluster.Operation) error {
	c := ex.Store.State().Container(plan.Container)
	if why := ex.obsoletePreemption(plan); why != "" {
		status := cluster.OpDone
		if c != nil && c.Waiting() {
			status = cluster.OpFailed
		}
		return ex.end(ctx, plan.ID, status, why)
	}
	if !ex.Peers.Reachable(ctx, plan.Host) {
		return ex.end(ctx, plan.ID, cluster.OpFailed, plan.Host+" is unreachable")
	}
	why := fmt.Sprintf("plan %s freed capacity for it on %s: %s", plan.ID, plan.Host, plan.Why)
	_, err := ex.Store.Commit(ctx,
		state.PlaceContainer{ID: plan.Container, Host: plan.Host, Why: why, At: time.Now().UTC()})
	switch {
	case errors.Is(err, cluster.ErrNoFit):
		why = "not enough capacity on " + plan.Host + " for " + c.Ref() + " yet"
		if left := describeSkipped(plan); left != "" {
			why += "; " + left
		}
		return ex.end(ctx, plan.ID, cluster.OpFailed, why)
	case errors.Is(err, cluster.ErrStale), errors.Is(err, cluster.ErrNotFound):
		return ex.end(ctx, plan.ID, cluster.OpDone, "the container was placed elsewhere or no longer exists")
	case err != nil:
		return err
	}
	return ex.end(ctx, plan.ID, cluster.OpDone, describeSkipped(plan))
}
