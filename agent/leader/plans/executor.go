package plans

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/vzcluster/vzcluster/agent/config"
	"github.com/vzcluster/vzcluster/agent/leader/migrations"
	"github.com/vzcluster/vzcluster/agent/leader/operations"
	"github.com/vzcluster/vzcluster/agent/leader/placement"
	"github.com/vzcluster/vzcluster/agent/leader/power"
	"github.com/vzcluster/vzcluster/agent/leader/standbys"
	"github.com/vzcluster/vzcluster/agent/peer"
	"github.com/vzcluster/vzcluster/agent/store"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/cluster/operation"
	"github.com/vzcluster/vzcluster/cluster/raftstore"
	"github.com/vzcluster/vzcluster/cluster/state"
	"github.com/vzcluster/vzcluster/scheduler"
)

// Executor is the duty that executes the running plans.
type Executor struct {
	Host       string
	Store      *store.Store
	Peers      *peer.Client
	Planner    *Planner
	Placement  *placement.Service
	Power      *power.Controller
	Migrations *migrations.Controller
	Standbys   *standbys.Assigner
	Timing     config.Timing
	Log        *slog.Logger
	Runner     *operations.Runner

	downSince sync.Map // host -> time.Time when a step first found it down
}

// Tick starts a goroutine for each running plan that has none, including the plans of an earlier leader.
func (ex *Executor) Tick(ctx context.Context, _ time.Time) error {
	for _, op := range ex.Store.State().Operations() {
		if op.Status == cluster.OpRunning && op.IsPlan() {
			ex.Runner.Continue(ctx, op.ID, ex.execute)
		}
	}
	return nil
}

// stepResult is the outcome of a plan step.
type stepResult struct {
	step   int
	status string
	reason string
	err    error // a quorum error: the outcome is unknown
}

// execute runs a plan until it ends, or until it is paused and its running steps have finished. A failure of the plan
// is recorded in the plan. A returned error, such as a lost quorum, means that execute must be called again.
func (ex *Executor) execute(ctx context.Context, op *cluster.Operation) error {
	id := op.ID
	for {
		plan := ex.Store.State().Operation(id)
		if plan == nil || plan.Status != cluster.OpRunning {
			return nil
		}
		if why, err := ex.wakeTargets(ctx, plan); err != nil {
			return err
		} else if why != "" {
			return ex.end(ctx, plan.ID, cluster.OpFailed, why)
		}
		failed, err := ex.runSteps(ctx, plan)
		if err != nil {
			return err
		}
		if plan = ex.Store.State().Operation(id); plan == nil || plan.Status != cluster.OpRunning {
			return nil
		}
		if again := ex.retriableSteps(plan); len(again) > 0 {
			if err := ex.extend(ctx, plan, again, nil); err != nil {
				return err
			}
			continue
		}
		if failed != nil {
			return ex.fail(ctx, plan, *failed)
		}
		more, err := ex.nextStage(ctx, plan)
		if err != nil || !more {
			return err
		}
	}
}

// runSteps runs the remaining steps, up to plan.Parallel at once. It returns the failure that stops the plan, if any.
func (ex *Executor) runSteps(ctx context.Context, plan *cluster.Operation) (failed *stepResult, err error) {
	started := make([]bool, len(plan.Steps))
	finished := make([]bool, len(plan.Steps))
	for i, step := range plan.Steps {
		started[i] = step.Status != "" && step.Status != cluster.StepRunning
		finished[i] = started[i]
	}
	results := make(chan stepResult)
	running := 0
	for {
		limits := ex.Placement.ConcurrencyLimits(plan.Steps)
		stopping := failed != nil || err != nil
		for !stopping && running < max(plan.Parallel, 1) && ex.isRunning(plan.ID) {
			i := limits.Next(plan.Steps, started, finished)
			if i < 0 {
				break
			}
			started[i] = true
			running++
			go func() { results <- ex.runStep(ctx, plan, i) }()
		}
		if running == 0 {
			return failed, err
		}
		end := <-results
		running--
		finished[end.step] = end.err == nil
		switch {
		case end.err != nil:
			err = end.err
		case end.status == cluster.StepFailed && !plan.Partial && failed == nil:
			failed = &end
		}
	}
}

// isRunning reports whether a plan may start another step. A user can pause or stop it at any time.
func (ex *Executor) isRunning(id string) bool {
	op := ex.Store.State().Operation(id)
	return op != nil && op.Status == cluster.OpRunning
}

// runStep runs one step and records its outcome.
func (ex *Executor) runStep(ctx context.Context, plan *cluster.Operation, i int) stepResult {
	end := ex.migrate(ctx, plan, i)
	end.step = i
	if op := ex.Store.State().Operation(plan.ID); end.err != nil || op == nil || op.Final() {
		return end
	}
	_, end.err = ex.Store.Commit(ctx,
		state.StepPlan{Operation: plan.ID, Step: i, Status: end.status, Reason: end.reason})
	return end
}

func withdrawn(format string, args ...any) stepResult {
	return stepResult{status: cluster.StepWithdrawn, reason: fmt.Sprintf(format, args...)}
}

// obsoleteStep returns why a step must be withdrawn, or "".
func (ex *Executor) obsoleteStep(plan *cluster.Operation, move cluster.Move, ct *cluster.Container) string {
	evacuates := operation.KindOf(plan).Evacuates
	switch {
	case plan.Kind == cluster.OpPreempt && ex.obsoletePreemption(plan) != "":
		return ex.obsoletePreemption(plan)
	case ct == nil, hasTakenCTID(ct, plan, move):
		return "the container no longer exists"
	case ct.Desired == cluster.WantDestroyed, ct.InTrash() && !evacuates:
		return "the container is being destroyed"
	case ct.Host != move.From:
		return "the container is on " + ct.Host + " now"
	case ex.Store.State().Obstacle(operation.Move(ct.ID)) != nil:
		return "another operation is in progress on the container"
	case ct.Desired == cluster.WantRunning && isInTransition(ct): // a migration would restart it
		return "the container is " + string(ct.State)
	case peer.WaitsForDisk(ct):
		return "it " + ct.Detail
	case plan.Automatic && ct.Rules.Stay:
		return "the container is excluded from automatic migration"
	case !evacuates && !ct.Rules.Window.Open(time.Now()):
		return "the container may be migrated " + ct.Rules.Window.String() + " only"
	case !ex.Peers.Follows(move.From):
		return move.From + ", the source host, is " + ex.Peers.Condition(move.From)
	case !ex.Peers.Healthy(move.To):
		return move.To + " is " + ex.Peers.Condition(move.To)
	case ex.Placement.Avoids(move.To):
		return move.To + " has a network fault"
	case ct.State == cluster.Running && cluster.IsLiveMode(cmp.Or(move.Mode, cluster.ModeLive)) &&
		!sameClass(ex.Store.State(), move):
		return scheduler.NeedsRestart + " on " + move.To
	}
	return ""
}

// hasTakenCTID reports whether a container is another one than that of a step. A plan can wait long for its approval.
func hasTakenCTID(ct *cluster.Container, plan *cluster.Operation, move cluster.Move) bool {
	name, _, _ := strings.Cut(move.Name, " ") // a remark may follow
	return name != ct.Name && ct.Created.After(plan.Started)
}

// sameClass reports whether both hosts of a move have one CPU class.
func sameClass(s *state.State, move cluster.Move) bool {
	from := s.Host(move.From)
	to := s.Host(move.To)
	return from == nil || to == nil || from.CPUClass == to.CPUClass // the commit reports a missing host
}

// migrate starts the migration of step i, unless the step is obsolete, and waits for its outcome.
func (ex *Executor) migrate(ctx context.Context, plan *cluster.Operation, i int) stepResult {
	move := plan.Steps[i]
	ex.waitForHosts(ctx, plan.ID, move.From, move.To)
	if err := ex.waitForContainer(ctx, plan, move); err != nil {
		return stepResult{err: err}
	}
	s := ex.Store.State()
	migration := cluster.StepMigration(plan.ID, i)
	before := s.Container(move.Container)
	hadFailed := before != nil && before.State == cluster.Failed
	if move.Operation == "" && s.Operation(migration) == nil {
		ct := s.Container(move.Container)
		if ct != nil && ct.Host == move.To {
			return stepResult{status: cluster.StepDone} // already migrated by another operation
		}
		if why := ex.obsoleteStep(plan, move, ct); why != "" {
			return withdrawn("%s", why)
		}
		mode := cluster.ModeLive
		if ct = ex.Migrations.HoldSleep(ctx, ct); ct.State != cluster.Running {
			mode = cluster.ModeOffline
		} else if !plan.Automatic && ex.Migrations.ReadOnlyStorage(ct) != "" {
			mode = cluster.ModeOffline
		} else if move.Mode != "" {
			mode = move.Mode
		}
		if now := ex.Store.State().Operation(plan.ID); now == nil || now.Final() {
			return withdrawn("the plan was stopped")
		}
		op := cluster.Operation{
			ID: migration, Migration: cluster.Migration{To: move.To, Mode: mode}, Parent: plan.ID, Why: move.Why,
		}
		if mode == cluster.ModeLive {
			op.MaxDowntimeMS = int64(ct.Rules.MaxDowntimeMS)
		}
		_, err := ex.Migrations.Begin(ctx, ct, op)
		s := ex.Store.State()
		agentRestarts := s.Restarting(move.From) || s.Restarting(move.To)
		switch {
		case errors.Is(err, raftstore.ErrNotLeader), errors.Is(err, raftstore.ErrUnknownOutcome), ctx.Err() != nil,
			err != nil && agentRestarts:
			return stepResult{err: errors.Join(err, ctx.Err())}
		case err != nil:
			return withdrawn("%v", err)
		}
	}
	if _, err := ex.Store.Commit(ctx,
		state.StepPlan{Operation: plan.ID, Step: i, Migration: migration, Status: cluster.StepRunning}); err != nil {
		if op := ex.Store.State().Operation(plan.ID); op == nil || !op.Final() {
			return stepResult{err: err}
		}
	}
	return ex.awaitStep(ctx, migration, hadFailed)
}

// awaitStep waits for the migration of a step. A container that had failed before need not start on its target.
func (ex *Executor) awaitStep(ctx context.Context, migration string, hadFailed bool) stepResult {
	op, err := ex.Store.WaitOperation(ctx, migration)
	switch {
	case errors.Is(err, cluster.ErrNotFound):
		return stepResult{status: cluster.StepFailed, reason: err.Error()}
	case err != nil:
		return stepResult{err: err}
	case op.Refused: // not a failure: it is blocked or would exceed the downtime limit
		return withdrawn("%s", op.Error)
	case op.Status != cluster.OpDone:
		return stepResult{status: cluster.StepFailed, reason: op.Error}
	case op.Result != nil && op.Result.StartFailure != "" && !hadFailed:
		return stepResult{status: cluster.StepFailed, reason: "it does not start there: " + op.Result.StartFailure}
	}
	return stepResult{status: cluster.StepDone}
}

// fail ends a plan at a step that failed.
func (ex *Executor) fail(ctx context.Context, plan *cluster.Operation, failed stepResult) error {
	left := 0
	steps := latestSteps(plan.Steps)
	for _, step := range steps {
		if step.Status != cluster.StepDone {
			left++
		}
	}
	move := plan.Steps[failed.step]
	return ex.end(ctx, plan.ID, cluster.OpFailed,
		fmt.Sprintf("failed to migrate %s from %s to %s: %s; %d of %d migrations remain, run the command again",
			move.Name, move.From, move.To, failed.reason, left, len(steps)))
}

func (ex *Executor) end(ctx context.Context, id string, status cluster.OperationStatus, reason string) error {
	_, err := ex.Store.Commit(ctx, state.EndPlan{Operation: id, Status: status, Error: reason, At: time.Now().UTC()})
	return err
}

// maxReplans limits how often a drain is replanned because steps were withdrawn or containers arrived.
const maxReplans = 3

// nextStage is called when all steps have finished. It extends the plan and returns true, or ends or pauses it.
func (ex *Executor) nextStage(ctx context.Context, plan *cluster.Operation) (more bool, err error) {
	switch plan.Kind {
	case cluster.OpMaintain:
		return ex.nextMaintenanceStage(ctx, plan)
	case cluster.OpPreempt:
		return false, ex.Placement.Exclusive(func() error { return ex.finishPreemption(ctx, plan) })
	case cluster.OpDrain:
		return ex.nextDrainStage(ctx, plan)
	}
	emptied := slices.DeleteFunc(slices.Clone(plan.Freed),
		func(host string) bool { return ex.Store.State().CountOn(host) > 0 })
	notes, late, err := ex.moveStandbys(ctx, plan, standbys.Evacuation{Hosts: emptied, Planned: plan.Standbys})
	switch {
	case err != nil || !ex.isRunning(plan.ID):
		return false, err
	case late:
		return false, ex.end(ctx, plan.ID, cluster.OpFailed, strings.Join(notes, "; "))
	}
	return false, ex.finish(ctx, plan, notes)
}

// nextDrainStage is nextStage for a drain. The standbys move last, so that the containers get the free capacity first.
func (ex *Executor) nextDrainStage(ctx context.Context, plan *cluster.Operation) (more bool, err error) {
	mustEmpty := !plan.Partial || plan.Leave
	if err := ex.waitForMigrations(ctx, plan.ID, plan.Host); err != nil || !ex.isRunning(plan.ID) {
		return false, err
	}
	var notes []string
	left := ex.Store.State().On(plan.Host)
	if len(left) > 0 {
		again, _ := ex.Planner.planDrain(placement.ForRequest(), plan.Host, plan.Offline)
		if plan.Offline {
			markOffline(again.Moves, ex.refusedTwice(plan))
		}
		if len(again.Moves) > 0 && replans(plan) < maxReplans {
			return true, ex.extend(ctx, plan, again.Moves, nil)
		}
		notes = []string{describeRemaining(plan, left, again)}
		if mustEmpty {
			return false, ex.end(ctx, plan.ID, cluster.OpFailed, plan.Host+" is not empty: "+notes[0])
		}
	}
	switch stays, err := ex.waitForFloating(ctx, plan.Host); {
	case err != nil || !ex.isRunning(plan.ID):
		return false, err
	case stays != "" && mustEmpty:
		return false, ex.end(ctx, plan.ID, cluster.OpFailed, stays)
	case stays != "":
		notes = append(notes, stays)
	}
	said, late, err := ex.moveStandbys(ctx, plan,
		standbys.Evacuation{Hosts: []string{plan.Host}, Planned: plan.Standbys, Drop: true})
	notes = append(notes, said...)
	switch {
	case err != nil || !ex.isRunning(plan.ID):
		return false, err
	case late:
		return false, ex.end(ctx, plan.ID, cluster.OpFailed, strings.Join(notes, "; "))
	case len(ex.Store.State().StandbysOn(plan.Host)) > 0 && mustEmpty:
		return false, ex.end(ctx, plan.ID, cluster.OpFailed, plan.Host+" is not empty: "+strings.Join(notes, "; "))
	case len(left) > 0:
		return false, ex.end(ctx, plan.ID, cluster.OpDone, strings.Join(notes, "; "))
	}
	said, err = ex.releaseFlows(ctx, plan.ID, plan.Host, plan.Leave)
	switch notes = append(notes, said...); {
	case !ex.isRunning(plan.ID) || ctx.Err() != nil:
		return false, ctx.Err()
	case err != nil:
		return false, ex.end(ctx, plan.ID, cluster.OpFailed,
			err.Error()+"; repeat the command before the host goes off")
	case plan.Leave:
		return ex.removeHost(ctx, plan, notes)
	}
	return false, ex.finish(ctx, plan, notes)
}

// finish ends a plan as done, with notes for the user, and parks the hosts that it freed if that was requested.
func (ex *Executor) finish(ctx context.Context, plan *cluster.Operation, notes []string) error {
	if skipped := describeSkipped(plan); skipped != "" {
		notes = append([]string{skipped}, notes...)
	}
	if err := ex.end(ctx, plan.ID, cluster.OpDone, strings.Join(notes, "; ")); err != nil || !plan.Park {
		return err
	}
	for _, host := range plan.Freed {
		if err := ex.Power.Park(ctx, host, "emptied by operation "+plan.ID); err != nil {
			ex.Log.Warn("failed to park an emptied host", "host", host, "error", err)
		}
	}
	return nil
}

// replans returns the highest number of steps that the plan has for one container.
func replans(plan *cluster.Operation) (most int) {
	times := map[int]int{}
	for _, step := range plan.Steps {
		times[step.Container]++
		most = max(most, times[step.Container])
	}
	return most
}

func (ex *Executor) extend(
	ctx context.Context, plan *cluster.Operation, steps []cluster.Move, maint *cluster.Maintenance,
) error {
	_, err := ex.Store.Commit(ctx,
		state.ExtendPlan{Operation: plan.ID, Known: len(plan.Steps), Steps: steps, Maintenance: maint})
	return err
}

// describeRemaining lists the containers left on a drained host, with the reasons.
func describeRemaining(plan *cluster.Operation, left []*cluster.Container, again scheduler.Plan) string {
	why := map[int]string{}
	for _, u := range again.Unplaced {
		why[u.Container] = u.Why
	}
	for _, step := range plan.Steps {
		if step.Reason != "" {
			why[step.Container] = step.Reason
		}
	}
	var parts []string
	for _, c := range left {
		parts = append(parts, c.Name+" stays: "+why[c.ID])
	}
	return strings.Join(parts, "; ")
}

// describeSkipped lists the steps that were not completed, or returns "".
func describeSkipped(plan *cluster.Operation) string {
	var parts []string
	steps := latestSteps(plan.Steps)
	for _, step := range steps {
		if step.Status != cluster.StepDone {
			parts = append(parts, step.Name+": "+step.Reason)
		}
	}
	if len(parts) == 0 {
		return ""
	}
	return fmt.Sprintf("%d of %d migrations were not completed: %s", len(parts), len(steps), strings.Join(parts, "; "))
}
