package plans

import (
	"context"
	"strings"
	"time"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/cluster/state"
)

// removeHost removes an empty host from the cluster. The host is demoted, notified and then removed, so that a new
// leader can take over at any step.
func (ex *Executor) removeHost(ctx context.Context, plan *cluster.Operation, notes []string) (more bool, err error) {
	notified := false
	for ex.isRunning(plan.ID) {
		changed := ex.Store.Changed()
		s := ex.Store.State()
		h := s.Host(plan.Host)
		if h == nil {
			return false, ex.end(ctx, plan.ID, cluster.OpDone, strings.Join(notes, "; "))
		}
		if h.State != cluster.HostLeaving {
			err := ex.Planner.checkLeave(s, h.Name)
			if err == nil {
				err = ex.Power.HandOverTemplates(ctx, h.Name)
			}
			if err == nil {
				err = ex.Planner.checkTemplatesRemain(ex.Store.State(), h.Name)
			}
			if err != nil {
				return false, ex.end(ctx, plan.ID, cluster.OpFailed, err.Error()+"; it stays cordoned")
			}
		}
		switch {
		// A container may still need memory pages from it.
		case h.State != cluster.HostLeaving && s.MigrationOf(h.Name) != nil:
		case h.State != cluster.HostLeaving:
			if err := ex.Power.SetHostState(ctx, h.Name, cluster.HostLeaving, "leaving the cluster"); err != nil {
				return false, err
			}
			continue
		case h.Name == ex.Host: // the next leader removes this host
			if err := ex.Store.Raft.StepDown(); err != nil {
				ex.Log.Debug("failed to transfer leadership before leaving the cluster", "error", err)
			}
		case !h.Voter && !notified:
			if err := ex.Peers.Call(ctx, h.Name, api.RoutePeerLeave, nil, nil); err != nil {
				ex.Log.Warn("failed to notify a host of its removal; it finds out on its next request", "host", h.Name,
					"error", err)
			}
			notified = true
			continue
		case !h.Voter:
			if _, err := ex.Store.Commit(ctx, state.RemoveHost{Name: h.Name}); err != nil {
				return false, err
			}
			continue
		}
		select {
		case <-ctx.Done():
			return false, ctx.Err()
		case <-changed:
		case <-time.After(10 * ex.Timing.Retry):
		}
	}
	return false, nil
}

// checkTemplatesRemain returns an error if a host has the last copy of a template.
func (pl *Planner) checkTemplatesRemain(s *state.State, host string) error {
	last := s.LastTemplatesOn(host)
	if len(last) == 0 {
		return nil
	}
	remedy := "start or add another host that runs containers, which can then fetch the template"
	if !pl.Peers.Alive(host) {
		remedy = "start the host, or give the template up with 'vzcluster host leave " + host + " --force'"
	}
	return api.Errorf(api.CodeConflict, remedy, "host %s has the only copy of template %s", host, last[0].Key())
}
