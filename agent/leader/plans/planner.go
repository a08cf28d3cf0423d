// Package plans creates and executes plans on the leader: drain, consolidate, rebalance, maintenance and preemption.
// It also starts the automatic ones. The steps of a plan are chosen by package scheduler.
//
// The one rule for callers: all progress is in the replicated state, so that a new leader can resume any plan.
package plans

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"golang.org/x/sync/singleflight"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/agent/leader/placement"
	"github.com/vzcluster/vzcluster/agent/leader/power"
	"github.com/vzcluster/vzcluster/agent/peer"
	"github.com/vzcluster/vzcluster/agent/rpc"
	"github.com/vzcluster/vzcluster/agent/store"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/cluster/state"
	"github.com/vzcluster/vzcluster/scheduler"
)

// Planner creates plans and changes their status.
type Planner struct {
	Store     *store.Store
	Peers     *peer.Client
	Placement *placement.Service
	Power     *power.Controller

	waiting sync.Map // plan ID -> the sentence of Progress
	savings singleflight.Group
}

// Drain cordons a host and starts a plan that empties it. With leave set, the host then leaves the cluster.
func (pl *Planner) Drain(
	ctx context.Context, host string, leave bool, req api.PlanRequest,
) (*cluster.Operation, error) {
	_, err := pl.Store.FindHost(host)
	if err == nil && leave {
		err = pl.checkLeave(pl.Store.State(), host)
	}
	if err != nil {
		return nil, err
	}
	op := cluster.Operation{Kind: cluster.OpDrain, Plan: cluster.Plan{Host: host, Leave: leave}}
	return pl.create(ctx, op, req, func(snap scheduler.Snapshot) scheduler.Plan {
		if pl.Store.State().CheckRunsContainers(host) != nil {
			return scheduler.Plan{Why: host + " is a witness and has no containers"}
		}
		return scheduler.Drain(asSettled(snap), host)
	})
}

// Consolidate starts a plan that lowers the number or the power draw of the hosts in use. With req.Park it may wake
// hosts.
func (pl *Planner) Consolidate(ctx context.Context, req api.PlanRequest) (*cluster.Operation, error) {
	return pl.create(ctx, cluster.Operation{Kind: cluster.OpConsolidate},
		req, func(snap scheduler.Snapshot) scheduler.Plan {
			s := pl.Store.State()
			if !req.Park {
				return consolidate(s, snap, req.Max, nil)
			}
			return consolidateToPark(s, snap, req.Max, wakeable(s))
		})
}

// Rebalance starts a plan that evens out the load of the hosts.
func (pl *Planner) Rebalance(ctx context.Context, req api.PlanRequest) (*cluster.Operation, error) {
	return pl.create(ctx, cluster.Operation{Kind: cluster.OpRebalance}, req,
		func(snap scheduler.Snapshot) scheduler.Plan {
			return scheduler.Rebalance(snap, cmp.Or(req.Imbalance, defaultImbalance))
		})
}

// defaultImbalance is the load difference between hosts, in percentage points, that a manual rebalance tolerates.
const defaultImbalance = 10

// create computes a plan, or takes the steps from req, and starts it.
func (pl *Planner) create(
	ctx context.Context, op cluster.Operation, req api.PlanRequest, plan func(scheduler.Snapshot) scheduler.Plan,
) (*cluster.Operation, error) {
	parallel, err := parallelism(req)
	if err != nil {
		return nil, err
	}
	var result scheduler.Plan
	pl.Placement.Measured(placement.ForRequest(), pl.sources(op, req), func(snap scheduler.Snapshot) []cluster.Move {
		snap.MayRestart = req.Offline
		blocked := map[int]string{}
		if req.Offline {
			blocked = allowOffline(snap)
		}
		if len(req.Steps) > 0 && req.Park && op.Kind == cluster.OpConsolidate {
			snap = snap.AsIfAwake(wakeable(pl.Store.State()))
		}
		if len(req.Steps) == 0 {
			result = plan(snap)
		} else {
			result, err = pl.replay(snap, req.Steps)
		}
		markOffline(result.Moves, blocked)
		if len(result.Unplaced) == 0 {
			result.Why += scheduler.DescribeCost(result.Moves, scheduler.Duration(result.Moves, parallel, snap.Policy))
		}
		if op.Kind != cluster.OpConsolidate {
			return result.Moves
		}
		warnings, reliefs := scheduler.SlowReliefs(snap, result.Moves)
		for _, warning := range warnings {
			result.Why += "; warning: " + warning
		}
		return slices.Concat(result.Moves, reliefs)
	})
	if err != nil {
		return nil, err
	}
	op.Parallel = parallel
	op.Partial = req.Partial
	op.Park = req.Park
	op.Offline = req.Offline
	return pl.begin(ctx, op, result, req)
}

// sources returns the hosts among whose containers a plan chooses.
func (pl *Planner) sources(op cluster.Operation, req api.PlanRequest) (hosts []string) {
	for _, h := range pl.Store.State().Workers() {
		chooses := op.Host == "" && len(req.Steps) == 0
		if chooses || h.Name == op.Host {
			hosts = append(hosts, h.Name)
		}
	}
	return hosts
}

// parallelism returns how many migrations a plan may run at once.
func parallelism(r api.PlanRequest) (int, error) {
	if r.Parallel < 0 || r.Parallel > api.MaxParallel {
		return 0, api.Errorf(api.CodeUsage, "", "invalid number of parallel migrations %d: must be between 1 and %d",
			r.Parallel, api.MaxParallel)
	}
	return cmp.Or(r.Parallel, api.DefaultParallel), nil
}

// allowOffline marks containers that cannot migrate live as migratable in snap. It returns their blockers by CTID.
func allowOffline(snap scheduler.Snapshot) map[int]string {
	blocked := map[int]string{}
	for i := range snap.Containers {
		c := &snap.Containers[i]
		if why := c.Immovable(); why != "" {
			blocked[c.ID] = why
			c.Preflight = nil
		}
		if why := snap.OverBudget(*c); why != "" {
			blocked[c.ID] = why
			c.Rules.MaxDowntimeMS = 0
		}
	}
	return blocked
}

// asSettled shows each container in snap as it will be after its operation, start, stop or deletion, for which a drain
// waits. A container that has failed migrates like a stopped one. It returns snap.
func asSettled(snap scheduler.Snapshot) scheduler.Snapshot {
	for i := range snap.Containers {
		c := &snap.Containers[i]
		c.Operation = ""
		switch {
		case isInTransition(c) && c.Desired == cluster.WantRunning:
			c.State = cluster.Running
		case isInTransition(c), c.State == cluster.Failed:
			c.State = cluster.Stopped
		}
		if c.Desired == cluster.WantDestroyed {
			c.Desired = cluster.WantStopped
		}
	}
	return snap
}

// planDrain plans a drain for the containers that are on a host now. With offline, it may restart them. It also returns
// the moves that would bring them back.
func (pl *Planner) planDrain(
	f placement.Freshness, host string, offline bool,
) (plan scheduler.Plan, back []cluster.Move) {
	pl.Placement.Measured(f, []string{host}, func(snap scheduler.Snapshot) []cluster.Move {
		var blocked map[int]string
		snap.MayRestart = offline
		if offline {
			blocked = allowOffline(snap)
		}
		plan = scheduler.Drain(asSettled(snap), host)
		markOffline(plan.Moves, blocked)
		back = snap.Returns(plan.Moves)
		return plan.Moves
	})
	return plan, back
}

// requiresRestart precedes the cause of a restart in the explanation of a step.
const requiresRestart = "; requires a restart: "

// markOffline switches the steps of blocked containers to near-live mode, which restarts them.
func markOffline(moves []cluster.Move, blocked map[int]string) {
	for i := range moves {
		if why := blocked[moves[i].Container]; why != "" {
			moves[i].Mode = cluster.ModeNearLive
			moves[i].Why += requiresRestart + why
		}
	}
}

// replay builds a plan from saved or handwritten steps. Each container must still be on its source host. The steps are
// reordered so that each fits, through a third host if necessary.
func (pl *Planner) replay(snap scheduler.Snapshot, steps []cluster.Move) (plan scheduler.Plan, err error) {
	s := pl.Store.State()
	at := map[int]string{}
	for _, step := range steps {
		c := s.Container(step.Container)
		if c != nil && at[c.ID] == "" {
			at[c.ID] = c.Host
		}
		switch {
		case c == nil:
			return plan, rpc.NotFound("container", step.Name, "vzcluster ls")
		case at[c.ID] != step.From:
			return plan, api.Errorf(api.CodeConflict, "create a new plan with --dry-run",
				"%s is on %s now, but the plan expects it on %s", c.Ref(), at[c.ID], step.From)
		case s.Host(step.To) == nil:
			return plan, rpc.NotFound("host", step.To, "vzcluster host ls")
		}
		at[c.ID] = step.To
	}
	plan = scheduler.Arrange(snap, steps)
	plan.Why = fmt.Sprintf("%d requested migrations", len(plan.Moves))
	if len(plan.Unplaced) > 0 {
		plan.Why = fmt.Sprintf("%d of %d migrations are not possible in any order: %s", len(plan.Unplaced), len(steps),
			plan.DescribeUnplaced())
	}
	return plan, nil
}

// begin commits a plan. A dry run or an empty plan is not committed and is returned as done. A plan that leaves
// containers unplaced is refused unless req.DryRun or req.Partial is set.
func (pl *Planner) begin(
	ctx context.Context, op cluster.Operation, plan scheduler.Plan, req api.PlanRequest,
) (*cluster.Operation, error) {
	op.ID = store.NewID()
	op.Started = time.Now().UTC()
	op.Steps = plan.Moves
	op.Status = cluster.OpDone
	op.Why = plan.Why
	op.Freed = plan.Freed
	op.Kept = plan.Kept
	op.Standbys = plan.Standbys
	if !req.DryRun && !req.Save { // report a conflicting plan first: it may be why this one is empty or incomplete
		if _, _, err := pl.Store.State().Apply(state.BeginPlan{Operation: op}); err != nil {
			return nil, err
		}
	}
	if len(plan.Unplaced) > 0 && !req.DryRun && !req.Partial {
		return nil, api.Errorf(api.CodeNoFit, "add capacity, or migrate the other containers with --partial", "%s",
			plan.Why)
	}
	// For the syncs that an earlier drain began.
	waits := op.Kind == cluster.OpDrain && len(pl.Store.State().ReplacedOn(op.Host)) > 0
	if op.Kind == cluster.OpDrain && pl.Store.State().FloatingOn(op.Host) != nil {
		waits = true
	}
	if op.Kind == cluster.OpDrain && pl.Store.State().MigrationOf(op.Host) != nil { // it may bring a container
		waits = true
	}
	drainsNow := op.Kind == cluster.OpDrain && !req.DryRun && !req.Save
	if drainsNow && plan.Empty() {
		flows, err := pl.flowsOn(ctx, op.Host)
		waits = waits || flows.Open > 0 || err != nil // the plan then reports whether they could be ended
	}

	nothingToDo := plan.Empty() && !op.Leave && !waits
	if req.DryRun || nothingToDo {
		op.ID = ""
		op.Error = plan.Why
		if drainsNow { // cordon the host even if it is already empty
			return &op, pl.Power.Cordon(ctx, op.Host)
		}
		return &op, nil
	}
	begin := state.BeginPlan{Operation: op}
	if req.Save {
		begin.Operation.Status = cluster.OpProposed
		return store.CommitAs[*cluster.Operation](ctx, pl.Store, begin)
	}
	if op.Kind == cluster.OpDrain {
		if err := pl.Power.Cordon(ctx, op.Host); err != nil {
			return nil, err
		}
	}
	return store.CommitAs[*cluster.Operation](ctx, pl.Store, begin)
}

// Act applies an action to a plan: approve, reject, pause, resume or stop.
func (pl *Planner) Act(ctx context.Context, id, action string) (*cluster.Operation, error) {
	op := pl.Store.State().Operation(id)
	answersProposal := action == "approve" || action == "reject"
	switch {
	case op == nil:
		return nil, rpc.NotFound("plan", id, "vzcluster plan ls")
	case !op.IsPlan():
		return nil, api.Errorf(api.CodeConflict, "",
			"operation %s is a %s; only plans such as a drain or a consolidation can be %s", id, op.Kind,
			pastTense(action))
	case answersProposal && op.Status != cluster.OpProposed:
		return nil, api.Errorf(api.CodeConflict, "", "the %s %s is %s and is not waiting for approval", op.Kind, id,
			op.Status)
	case action == "resume" && op.Status == cluster.OpProposed:
		return nil, api.Errorf(api.CodeConflict, "'vzcluster plan approve "+id+"' starts it",
			"the %s %s is waiting for approval", op.Kind, id)
	}
	switch action {
	case "approve":
		if _, _, err := pl.Store.State().Apply(state.SetPlan{Operation: id, Status: cluster.OpRunning}); err != nil {
			return nil, err
		}
		if op.Kind == cluster.OpDrain {
			if err := pl.Power.Cordon(ctx, op.Host); err != nil {
				return nil, err
			}
		}
		return store.CommitAs[*cluster.Operation](ctx, pl.Store,
			state.SetPlan{Operation: id, Status: cluster.OpRunning})
	case "resume":
		return store.CommitAs[*cluster.Operation](ctx, pl.Store,
			state.SetPlan{Operation: id, Status: cluster.OpRunning})
	case "pause":
		return store.CommitAs[*cluster.Operation](ctx, pl.Store, state.SetPlan{Operation: id, Status: cluster.OpPaused})
	case "reject":
		return store.CommitAs[*cluster.Operation](ctx, pl.Store,
			state.EndPlan{Operation: id, Status: cluster.OpAborted, Error: "rejected", At: time.Now().UTC()})
	case "stop":
		return pl.stop(ctx, op)
	}
	return nil, api.Errorf(api.CodeUsage, "use approve, reject, pause, resume or stop",
		"unknown plan action %q", action)
}

func pastTense(action string) string {
	if strings.HasSuffix(action, "e") {
		return action + "d"
	}
	return map[string]string{"stop": "stopped"}[action] + map[string]string{"reject": "rejected"}[action]
}

// stop aborts a plan. Running migrations finish, and no new ones start.
func (pl *Planner) stop(ctx context.Context, op *cluster.Operation) (*cluster.Operation, error) {
	if op.Final() {
		return op, nil
	}
	left := 0
	for i, step := range op.Steps {
		if step.Status == "" && pl.Store.State().Operation(cluster.StepMigration(op.ID, i)) == nil {
			left++
		}
	}
	return store.CommitAs[*cluster.Operation](ctx, pl.Store, state.EndPlan{
		Operation: op.ID, Status: cluster.OpAborted,
		Error: fmt.Sprintf("stopped by the user; %d of %d migrations were not started", left, len(op.Steps)),
		At:    time.Now().UTC(),
	})
}

// Maintain starts a plan that drains each host in turn, runs a hook on it and migrates its containers back.
func (pl *Planner) Maintain(ctx context.Context, req api.PlanRequest) (*cluster.Operation, error) {
	parallel, err := parallelism(req)
	if err != nil {
		return nil, err
	}
	if req.Hook != "" && cluster.CheckHook(req.Hook) != nil {
		return nil, cluster.CheckHook(req.Hook)
	}
	s := pl.Store.State()
	if len(req.Hosts) == 0 {
		for _, h := range s.Hosts() {
			if h.State.Awake() {
				req.Hosts = append(req.Hosts, h.Name)
			}
		}
	}
	var why []string
	var all []cluster.Move
	var duration time.Duration
	began := time.Now()
	plan := scheduler.Plan{}
	for i, host := range req.Hosts {
		if s.Host(host) == nil {
			return nil, rpc.NotFound("host", host, "vzcluster host ls")
		}
		if req.Hook != "" && pl.Peers.Alive(host) {
			if err := checkHook(ctx, pl.Peers, host, req.Hook); err != nil {
				return nil, err
			}
		}
		fresh := placement.ForRequest()
		fresh.Patience -= time.Since(began) // all hosts share it
		drain, back := pl.planDrain(fresh, host, req.Offline)
		all = slices.Concat(all, drain.Moves, back)
		duration += scheduler.Duration(drain.Moves, parallel, s.Policy())
		duration += scheduler.Duration(back, parallel, s.Policy())
		plan.Unplaced = append(plan.Unplaced, drain.Unplaced...)
		if len(drain.Unplaced) > 0 {
			why = append(why, drain.Why)
		}
		if i == 0 || req.DryRun {
			plan.Moves = append(plan.Moves, drain.Moves...)
		}
		for _, m := range drain.Standbys {
			if m.From != host { // its container moves there, and the disks that it leaves become the next standby
				m.To = ""
				m.Why = "it waits for " + host
			}
			plan.Standbys = append(plan.Standbys, m)
		}
	}
	plan.Why = strings.Join(why, "; ")
	if plan.Why == "" {
		plan.Why = fmt.Sprintf("%s: drain, maintain and refill one host at a time", strings.Join(req.Hosts, ", "))
		plan.Why += scheduler.DescribeCost(all, duration)
	}
	for _, m := range plan.Standbys {
		if m.To == "" {
			plan.Why += fmt.Sprintf("; warning: %s has no standby for a part of the maintenance", m.Name)
		}
	}
	if len(plan.Unplaced) > 0 && !req.DryRun {
		return nil, api.Errorf(api.CodeNoFit, "maintain the other hosts, or inspect the plan with --dry-run", "%s",
			plan.Why)
	}
	op := cluster.Operation{
		ID: store.NewID(), Kind: cluster.OpMaintain, Status: cluster.OpDone, Started: time.Now().UTC(),
		Plan: cluster.Plan{
			Parallel: parallel, Steps: plan.Moves, Standbys: plan.Standbys,
			Maintenance: &cluster.Maintenance{
				Hosts: req.Hosts, Stage: cluster.MaintenanceDrain, Hook: req.Hook, State: s.Host(req.Hosts[0]).State,
			},
			Offline: req.Offline,
		}, Why: plan.Why,
	}
	if req.DryRun {
		op.ID = ""
		op.Error = plan.Why
		return &op, nil
	}
	if req.Save {
		op.Status = cluster.OpProposed
	}
	return store.CommitAs[*cluster.Operation](ctx, pl.Store, state.BeginPlan{Operation: op})
}

// checkLeave returns an error if host cannot leave the cluster now.
func (pl *Planner) checkLeave(s *state.State, host string) error {
	switch owned := s.CountOn(host); {
	case len(s.Hosts()) == 1:
		return api.Errorf(api.CodeConflict, "add another host first; to dissolve the cluster, destroy its containers",
			"host %s is the last host in the cluster", host)
	case owned > 0 && !pl.Peers.Alive(host):
		return api.Errorf(api.CodeConflict,
			"'vzcluster host leave "+host+" --force' removes the host and its containers",
			"host %s is down: its %d containers cannot be migrated", host, owned)
	case owned > 0 && !pl.Peers.Follows(host):
		return api.Errorf(api.CodeConflict, "repair the host, or power it off and use --force",
			"cannot migrate the %d containers of host %s, which is %s", owned, host, pl.Peers.Condition(host))
	case !pl.Store.QuorumWithout(host) || !pl.othersAlive(s, host):
		return api.Errorf(api.CodeConflict, "wait until the other hosts are back; 'vzcluster host ls' shows them",
			"without host %s there would be no quorum: other voters are down", host)
	}
	if err := s.CheckNoUnusedVolumes(host); err != nil || pl.Peers.Alive(host) {
		return err
	}
	return pl.checkTemplatesRemain(s, host) // a host that is up hands them over
}

func (pl *Planner) othersAlive(s *state.State, host string) bool {
	for _, h := range s.Hosts() {
		if h.Name != host && h.State.Awake() && pl.Peers.Follows(h.Name) {
			return true
		}
	}
	return false
}
