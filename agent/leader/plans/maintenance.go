package plans

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/agent/leader/placement"
	"github.com/vzcluster/vzcluster/agent/leader/standbys"
	"github.com/vzcluster/vzcluster/agent/peer"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/cluster/state"
	"github.com/vzcluster/vzcluster/runtime/sys/wait"
)

// nextMaintenanceStage advances a maintenance plan whose steps have finished.
func (ex *Executor) nextMaintenanceStage(ctx context.Context, plan *cluster.Operation) (more bool, err error) {
	maint := *plan.Maintenance
	host := maint.Hosts[maint.CurrentHost]
	h := ex.Store.State().Host(host)
	if h == nil {
		return false, ex.end(ctx, plan.ID, cluster.OpFailed, "host "+host+" no longer exists")
	}
	switch maint.Stage {
	case cluster.MaintenanceDrain:
		return ex.drainForMaintenance(ctx, plan, maint, h)
	case cluster.MaintenanceHook:
		return ex.runMaintenanceHook(ctx, plan, maint)
	case cluster.MaintenanceWait:
		if err := ex.waitForReturn(ctx, plan.ID, host); err != nil || !ex.isRunning(plan.ID) {
			return false, err
		}
		if maint.State != cluster.HostCordoned {
			if err := ex.Power.UndoCordon(ctx, host); err != nil {
				return false, err
			}
		}
		maint.Stage = cluster.MaintenanceFill
		return true, ex.extend(ctx, plan, ex.returnSteps(plan, maint), &maint)
	}
	maint.CurrentHost++
	if maint.CurrentHost == len(maint.Hosts) {
		return false, ex.finish(ctx, plan, maint.Notes)
	}
	next := ex.Store.State().Host(maint.Hosts[maint.CurrentHost])
	if next == nil {
		return false, ex.end(ctx, plan.ID, cluster.OpFailed, "host "+maint.Hosts[maint.CurrentHost]+" no longer exists")
	}
	maint.Stage = cluster.MaintenanceDrain
	maint.First = len(plan.Steps)
	maint.State = next.State
	maint.Boot = ""
	return true, ex.extend(ctx, plan, nil, &maint)
}

// drainForMaintenance cordons and drains the current host. Once it is empty, the plan advances to the hook or pauses.
func (ex *Executor) drainForMaintenance(
	ctx context.Context, plan *cluster.Operation, maint cluster.Maintenance, h *cluster.Host,
) (bool, error) {
	if err := ex.Power.Cordon(ctx, h.Name); err != nil {
		return false, err
	}
	if err := ex.waitForMigrations(ctx, plan.ID, h.Name); err != nil || !ex.isRunning(plan.ID) {
		return false, err
	}
	if left := ex.Store.State().On(h.Name); len(left) > 0 {
		drain, _ := ex.Planner.planDrain(placement.ForRequest(), h.Name, plan.Offline)
		if len(drain.Unplaced) > 0 || len(drain.Moves) == 0 || replans(plan) > maxReplans*len(maint.Hosts) {
			return false, ex.end(ctx, plan.ID, cluster.OpFailed, drain.Why+"; it stays cordoned")
		}
		return true, ex.extend(ctx, plan, drain.Moves, nil)
	}
	if stays, err := ex.waitForFloating(ctx, h.Name); err != nil || !ex.isRunning(plan.ID) {
		return false, err
	} else if stays != "" {
		return false, ex.pause(ctx, plan, stays)
	}
	notes, late, err := ex.moveStandbys(ctx, plan, standbys.Evacuation{Hosts: []string{h.Name}, Drop: true})
	if err != nil || !ex.isRunning(plan.ID) {
		return false, err
	}
	if late || len(ex.Store.State().StandbysOn(h.Name)) > 0 {
		return false, ex.pause(ctx, plan, strings.Join(notes, "; "))
	}
	if !ex.Store.QuorumWithout(h.Name) {
		return false, ex.pause(ctx, plan, "another voter is down: without "+h.Name+" there would be no quorum")
	}
	resume := "run 'vzcluster plan resume " + plan.ID + "'"
	ended, err := ex.releaseFlows(ctx, plan.ID, h.Name, maint.Hook != "")
	if !ex.isRunning(plan.ID) || ctx.Err() != nil {
		return false, ctx.Err()
	}
	if err != nil {
		return false, ex.pause(ctx, plan, err.Error()+"; "+resume+" to try again")
	}
	notes = append(notes, ended...)
	maint.Notes = slices.Concat(maint.Notes, ended)
	if maint.Hook == "" {
		maint.Stage = cluster.MaintenanceWait
		if err := ex.extend(ctx, plan, nil, &maint); err != nil {
			return false, err
		}
		return false, ex.pause(ctx, plan,
			strings.Join(append(notes, h.Name+" is empty; "+resume+" after the maintenance"), "; "))
	}
	var boot string
	if err := ex.Peers.Call(ctx, h.Name, api.RoutePeerBootID, nil, &boot); err != nil {
		return false, fmt.Errorf("failed to get the boot ID of host %s: %w", h.Name, err)
	}
	maint.Stage = cluster.MaintenanceHook
	maint.Boot = boot
	return true, ex.extend(ctx, plan, nil, &maint)
}

// waitForMigrations blocks while the plan is running and a migration involves host. It ignores outgoing migrations
// whose target is down, because they wait for the target and not for host.
func (ex *Executor) waitForMigrations(ctx context.Context, plan, host string) error {
	needs := func(op *cluster.Operation) bool {
		if op.Kind != cluster.OpMigrate || op.Final() {
			return false
		}
		outgoing := op.From == host && ex.Peers.Alive(op.To)
		return op.To == host || outgoing
	}
	for ex.isRunning(plan) {
		changed := ex.Store.Changed()
		seen := ex.Peers.Gossip.Changed()
		if !slices.ContainsFunc(ex.Store.State().Operations(), needs) {
			return nil
		}
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-changed:
		case <-seen:
		}
	}
	return nil
}

func (ex *Executor) pause(ctx context.Context, plan *cluster.Operation, why string) error {
	ex.Log.Info("pausing a plan", "operation", plan.ID, "why", why)
	_, err := ex.Store.Commit(ctx, state.SetPlan{Operation: plan.ID, Status: cluster.OpPaused, Why: why})
	return err
}

// runMaintenanceHook runs the hook on the current host. A lost connection counts as success: the hook may reboot it.
func (ex *Executor) runMaintenanceHook(
	ctx context.Context, plan *cluster.Operation, maint cluster.Maintenance,
) (bool, error) {
	host := maint.Hosts[maint.CurrentHost]
	if host == ex.Host && ex.Store.Raft.StepDown() == nil { // the hook may reboot this host
		return false, errors.New("transferred leadership for the maintenance of this host")
	}
	req := peer.HookRequest{Key: fmt.Sprintf("%s-%d", plan.ID, maint.CurrentHost), Hook: maint.Hook, Boot: maint.Boot}
	err := ex.Peers.Call(ctx, host, api.RoutePeerMaintenanceHook, req, nil)
	var apiErr *api.Error
	if err != nil && errors.As(err, &apiErr) && ctx.Err() == nil {
		return false, ex.end(ctx, plan.ID, cluster.OpFailed,
			fmt.Sprintf("the hook failed on %s, which stays cordoned: %v; "+
				"'vzcluster host activate %[1]s' puts it back into service",
				host, err))
	}
	if ctx.Err() != nil {
		return false, ctx.Err()
	}
	maint.Stage = cluster.MaintenanceWait
	return true, ex.extend(ctx, plan, nil, &maint)
}

// checkHook fails if a host reports that it cannot run a hook. A host that does not answer is found out at its turn.
func checkHook(ctx context.Context, peers *peer.Client, host, hook string) error {
	ctx, cancel := context.WithTimeout(ctx, peer.DialTimeout)
	defer cancel()
	err := peers.Call(ctx, host, api.RoutePeerMaintenanceHook, peer.HookRequest{Hook: hook, Check: true}, nil)
	if refusal := new(api.Error); errors.As(err, &refusal) && refusal.Code == api.CodeRefused {
		return refusal
	}
	return nil
}

// waitForReturn blocks until host is reachable or the plan is no longer running.
func (ex *Executor) waitForReturn(ctx context.Context, plan, host string) error {
	for ex.isRunning(plan) {
		if ex.Peers.Follows(host) && ex.Peers.Reachable(ctx, host) {
			return nil
		}
		if err := wait.Sleep(ctx, 10*ex.Timing.Retry); err != nil {
			return err
		}
	}
	return nil
}

// returnSteps returns the steps that migrate the drained containers back to the current host.
func (ex *Executor) returnSteps(plan *cluster.Operation, maint cluster.Maintenance) []cluster.Move {
	host := maint.Hosts[maint.CurrentHost]
	last := map[int]cluster.Move{}
	var order []int
	refused := map[int]bool{} // the obstacle to a live migration was on another host
	for _, step := range plan.Steps[maint.First:] {
		if wasRefused(step) && step.Mode == "" {
			refused[step.Container] = true
		}
		if step.Status == cluster.StepDone && step.From == host {
			last[step.Container] = step
			order = append(order, step.Container)
		}
	}
	s := ex.Store.State()
	var moves []cluster.Move
	for _, id := range order {
		if c := s.Container(id); c != nil && c.Host == last[id].To {
			move := cluster.Move{
				Container: id, Name: c.Name, From: c.Host, To: host, Why: host + " is back from its maintenance",
			}
			// Between CPU classes the step is withdrawn: the way back is not worth a restart.
			if sameClass(s, move) && !refused[id] {
				move.Mode = last[id].Mode
			}
			moves = append(moves, move)
		}
	}
	ex.Placement.Predict(moves)
	return moves
}
