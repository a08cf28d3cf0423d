package plans

import (
	"context"
	"slices"
	"time"

	"github.com/vzcluster/vzcluster/agent/leader/containers"
	"github.com/vzcluster/vzcluster/agent/peer"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/cluster/operation"
	"github.com/vzcluster/vzcluster/cluster/state"
	"github.com/vzcluster/vzcluster/runtime/sys/wait"
)

// maxTries limits the attempts of a plan to migrate one container to one host in one mode.
const maxTries = 3

// retriableSteps returns new steps for migrations that failed, for example because an agent restarted. A
// migration that its source has refused is not retried. If the plan allows restarts, it uses one after a failed dump or
// restore, and after the last possible target has refused twice.
func (ex *Executor) retriableSteps(plan *cluster.Operation) (moves []cluster.Move) {
	s := ex.Store.State()
	tries := map[route]int{}
	blocked := map[int]string{}
	for _, step := range plan.Steps {
		if step.Status == cluster.StepFailed {
			tries[routeOf(step)]++
		}
	}
	for _, step := range latestSteps(plan.Steps) {
		c := s.Container(step.Container)
		op := s.Operation(step.Operation)
		failed := step.Status == cluster.StepFailed && op != nil && !op.Refused
		onSource := c != nil && c.Host == step.From
		if !failed || !onSource {
			continue
		}
		step = retarget(ex.Placement, s, plan, step)
		tried := tries[routeOf(step)]
		if tried >= maxTries {
			continue
		}
		refusedByAll := wasRefused(step) && tried == maxTries-1 && mustLeave(s, plan, step)
		if plan.Offline && refusedByAll && cluster.IsLiveMode(op.Mode) {
			blocked[c.ID] = step.Reason
		}
		step.Operation = ""
		step.Status = ""
		step.Reason = ""
		if why := c.Immovable(); plan.Offline && op.CheckpointFailed && why != "" {
			blocked[c.ID] = why
		}
		moves = append(moves, step)
	}
	markOffline(moves, blocked)
	return moves
}

// refusedTwice returns the reason for each container whose migration was refused twice in a plan, by CTID. The periodic
// preflight finds a new blocker, such as a nested container, only after the plan has run out of attempts.
func (ex *Executor) refusedTwice(plan *cluster.Operation) map[int]string {
	s := ex.Store.State()
	once := map[int]bool{}
	twice := map[int]string{}
	for _, step := range plan.Steps {
		if op := s.Operation(step.Operation); op != nil && op.Refused {
			if once[step.Container] {
				twice[step.Container] = op.Error
			}
			once[step.Container] = true
		}
	}
	return twice
}

// latestSteps returns the last step for each container, in plan order.
func latestSteps(steps []cluster.Move) (out []cluster.Move) {
	last := map[int]int{}
	for i, step := range steps {
		last[step.Container] = i
	}
	for i, step := range steps {
		if last[step.Container] == i {
			out = append(out, step)
		}
	}
	return out
}

// waitForHosts waits for down hosts, whose agents may be restarting. It stops waiting once a host has been down for
// Timing.DeadHost, counted across calls. It also waits for a host that is being upgraded.
func (ex *Executor) waitForHosts(ctx context.Context, plan string, hosts ...string) {
	unavailable := func(host string) bool { return !ex.Peers.Follows(host) || ex.Store.State().Restarting(host) }
	for _, host := range hosts {
		for unavailable(host) && ex.isRunning(plan) {
			if ex.Peers.Follows(host) {
				ex.downSince.Delete(host)
			}
			since, _ := ex.downSince.LoadOrStore(host, time.Now())
			if time.Since(since.(time.Time)) >= ex.Timing.DeadHost {
				return
			}
			if wait.Sleep(ctx, ex.Timing.Retry) != nil {
				return
			}
		}
		if ex.Peers.Follows(host) {
			ex.downSince.Delete(host)
		}
	}
}

// transitionTimeout is how long a step waits for a container that is being started, stopped or deleted.
const transitionTimeout = time.Minute

// isInTransition reports whether the host of a container is about to start, stop or delete it, and is not stuck.
func isInTransition(c *cluster.Container) bool {
	switch {
	case c.State == cluster.Stopping && c.Detail != "": // its host says what holds it up
		return false
	case c.Desired == cluster.WantDestroyed:
		return true
	case c.State == cluster.Suspended:
		return !c.IsInactive()
	case c.State == cluster.Pending:
		return !c.AwaitsImport()
	}
	passing := []cluster.ContainerState{cluster.Starting, cluster.Stopping, cluster.Migrating}
	return slices.Contains(passing, c.State) || c.IsSuspending()
}

// waitForContainer waits for what must end before a step migrates its container. A first attempt waits only for what is
// short, so that it does not delay the other steps. A plan that empties a host then tries again, and waits for all.
func (ex *Executor) waitForContainer(ctx context.Context, plan *cluster.Operation, move cluster.Move) error {
	id := move.Container
	isRepeated := containers.PlanWaitsFor(plan, id)
	err := ex.Store.WaitFor(ctx, func(s *state.State) bool {
		obstacle := s.Obstacle(operation.Move(id))
		if obstacle == nil || obstacle.Parent == plan.ID || !ex.isRunning(plan.ID) {
			return true
		}
		if c := s.Container(id); c == nil || c.Host != move.From { // the obstacle may wait for a target that is down
			return true
		}
		return !isRepeated && !operation.KindOf(obstacle).Routine
	})
	if err != nil {
		return err
	}

	ctx, cancel := context.WithTimeout(ctx, transitionTimeout)
	defer cancel()
	_ = ex.Store.WaitFor(ctx, func(s *state.State) bool { // after the timeout, the step is withdrawn
		c := s.Container(id)
		if c == nil || s.Obstacle(operation.Move(id)) != nil || !ex.isRunning(plan.ID) {
			return true
		}
		if c.Desired == cluster.WantStopped && c.State == cluster.Running { // a migration would delay its stop
			return peer.WaitsForDisk(c)
		}
		isAwaited := operation.KindOf(plan).Evacuates || c.Desired == cluster.WantStopped
		return !isAwaited || !isInTransition(c)
	})
	return nil
}
