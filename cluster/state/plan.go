package state

import (
	"slices"
	"strings"
	"time"

	"github.com/vzcluster/vzcluster/cluster"
)

// BeginPlan records a plan and returns the *Operation. The plan starts at once unless its status is OpProposed. It
// fails with ErrConflict while another plan is active, except that different hosts can be drained concurrently.
type BeginPlan struct {
	Operation cluster.Operation `json:"operation"`
}

func (c BeginPlan) apply(s *State) (any, error) {
	op := c.Operation
	proposed := op.Status == cluster.OpProposed
	if err := s.checkNewOperation(&op, cluster.PlanKinds()...); err != nil {
		return nil, err
	}
	if op.Kind == cluster.OpDrain {
		if _, err := s.mustHost(op.Host); err != nil {
			return nil, err
		}
	}
	if op.Kind == cluster.OpPreempt {
		if err := s.checkPreempt(&op); err != nil {
			return nil, err
		}
	}
	if proposed {
		op.Status = cluster.OpProposed
	} else if err := s.checkNoOtherPlan(&op); err != nil {
		return nil, err
	}
	op.Steps = slices.Clone(op.Steps)
	s.putOperation(&op)
	s.pruneProposals()
	return &op, nil
}

// checkPreempt checks that the container is waiting and that all victims have a lower priority.
func (s *State) checkPreempt(op *cluster.Operation) error {
	if _, err := s.mustHost(op.Host); err != nil {
		return err
	}
	c, err := s.mustContainer(op.Container)
	if err != nil {
		return err
	}
	if !c.Waiting() {
		return cluster.Refuse(cluster.ErrStale, "%s is no longer waiting for capacity; it is on %s", c.Ref(), c.Host)
	}
	for _, step := range op.Steps {
		if o := s.containers.get(step.Container); o != nil && o.Rules.Priority >= c.Rules.Priority {
			return cluster.Refuse(cluster.ErrConflict, "cannot preempt %s with priority %d for %s with priority %d",
				o.Ref(), o.Rules.Priority, c.Ref(), c.Rules.Priority)
		}
	}
	return nil
}

// Preemptions returns the active preemption plans.
func (s *State) Preemptions() (plans []*cluster.Operation) {
	for _, o := range s.operations {
		if o.Kind == cluster.OpPreempt && o.Active() {
			plans = append(plans, o)
		}
	}
	slices.SortFunc(plans, func(a, b *cluster.Operation) int { return strings.Compare(a.ID, b.ID) })
	return plans
}

// PreemptionFor returns the active preemption plan for a container, or nil.
func (s *State) PreemptionFor(id int) *cluster.Operation {
	for _, o := range s.Preemptions() {
		if o.Container == id {
			return o
		}
	}
	return nil
}

// maxProposals limits the plans that await approval. The oldest is dropped first.
const maxProposals = 50

func (s *State) pruneProposals() {
	var ids []string
	for _, o := range s.Operations() {
		if o.Status == cluster.OpProposed {
			ids = append(ids, o.ID)
		}
	}
	drop(s, &s.operations, ids[:max(0, len(ids)-maxProposals)]...)
}

// checkNoOtherPlan fails if another plan is active. Different hosts may be drained concurrently, because each move is
// checked when it starts.
func (s *State) checkNoOtherPlan(op *cluster.Operation) error {
	for _, o := range s.Operations() {
		if !o.IsPlan() || !o.Active() || o.ID == op.ID {
			continue
		}
		if o.Kind == cluster.OpDrain && op.Kind == cluster.OpDrain && o.Host != op.Host {
			continue
		}
		what := "a " + string(o.Kind)
		switch o.Kind {
		case cluster.OpDrain:
			what = "the drain of host " + o.Host
		case cluster.OpPreempt:
			what = "a preemption plan for host " + o.Host
		}
		return cluster.Refuse(cluster.ErrConflict,
			"%s is in progress (operation %s, %s); "+
				"wait until it has finished, or stop it with 'vzcluster plan stop %s'", what, o.ID, o.Status, o.ID)
	}
	return nil
}

// SetPlan approves, pauses or resumes a plan, and returns the *Operation. It fails with ErrConflict like BeginPlan.
type SetPlan struct {
	Operation string                  `json:"operation"`
	Status    cluster.OperationStatus `json:"status"`        // OpRunning or OpPaused
	Why       string                  `json:"why,omitempty"` // reason for pausing; empty: a user's request
}

func (c SetPlan) apply(s *State) (any, error) {
	old, err := s.mustOperation(c.Operation, cluster.PlanKinds()...)
	if err != nil {
		return nil, err
	}
	op := *old
	op.Status = c.Status
	op.Error = c.Why
	switch {
	case old.Status == c.Status:
		return old, nil
	case old.Final():
		return nil, cluster.Refuse(cluster.ErrStale, "the %s %s is %s; create a new plan", old.Kind, old.ID, old.Status)
	case c.Status == cluster.OpRunning:
		if err := s.checkNoOtherPlan(&op); err != nil {
			return nil, err
		}
		if old.Status == cluster.OpProposed && old.Maintenance != nil {
			op.Maintenance = s.withCurrentHostState(*old.Maintenance)
		}
	case c.Status == cluster.OpPaused && old.Status == cluster.OpRunning:
	default:
		return nil, cluster.Refuse(cluster.ErrConflict, "the %s %s is %s and cannot become %s", old.Kind, old.ID,
			old.Status, c.Status)
	}
	s.putOperation(&op)
	return &op, nil
}

// withCurrentHostState updates a maintenance that has waited for approval. Its host may have been cordoned meanwhile.
func (s *State) withCurrentHostState(m cluster.Maintenance) *cluster.Maintenance {
	if len(m.Hosts) == 0 {
		return &m
	}
	if h := s.Host(m.Hosts[0]); h != nil {
		m.State = h.State
	}
	return &m
}

// activePlan returns a plan whose steps may change.
func (s *State) activePlan(id string) (*cluster.Operation, error) {
	op, err := s.mustOperation(id, cluster.PlanKinds()...)
	if err != nil {
		return nil, err
	}
	if !op.Active() {
		return nil, cluster.Refuse(cluster.ErrStale, "the %s %s is %s; its steps cannot change now", op.Kind, op.ID,
			op.Status)
	}
	return op, nil
}

// StepPlan updates one step of a plan and returns the *Operation. An empty Migration keeps the recorded one.
type StepPlan struct {
	Operation string `json:"operation"`
	Step      int    `json:"step"` // index into Steps
	Migration string `json:"migration"`
	Status    string `json:"status"`
	Reason    string `json:"reason,omitempty"`
}

func (c StepPlan) apply(s *State) (any, error) {
	old, err := s.activePlan(c.Operation)
	if err != nil {
		return nil, err
	}
	if c.Step < 0 || c.Step >= len(old.Steps) {
		return nil, cluster.Refuse(cluster.ErrInvalid, "the %s %s has %d steps; there is no step %d", old.Kind, old.ID,
			len(old.Steps), c.Step)
	}
	op := *old
	op.Steps = slices.Clone(old.Steps)
	step := &op.Steps[c.Step]
	setNonZero(&step.Operation, c.Migration)
	setNonZero(&step.Status, c.Status)
	setNonZero(&step.Reason, c.Reason)
	if *step == old.Steps[c.Step] {
		return old, nil
	}
	s.putOperation(&op)
	return &op, nil
}

// ExtendPlan appends steps to an active plan, updates its maintenance progress, and returns the *Operation. It fails
// with ErrStale unless the plan has Known steps, because a previous leader may have added them.
type ExtendPlan struct {
	Operation   string               `json:"operation"`
	Known       int                  `json:"known"`
	Steps       []cluster.Move       `json:"steps"`
	Maintenance *cluster.Maintenance `json:"round,omitempty"`
}

func (c ExtendPlan) apply(s *State) (any, error) {
	old, err := s.activePlan(c.Operation)
	if err != nil {
		return nil, err
	}
	if c.Known != len(old.Steps) {
		return nil, cluster.Refuse(cluster.ErrStale, "the %s %s has %d steps, not %d", old.Kind, old.ID, len(old.Steps),
			c.Known)
	}
	op := *old
	op.Steps = append(slices.Clone(old.Steps), c.Steps...)
	if c.Maintenance != nil {
		round := *c.Maintenance
		op.Maintenance = &round
	}
	s.putOperation(&op)
	return &op, nil
}

// settleSteps copies the state of its migrations into the steps of a finished plan. Migrations outlast a plan that was
// stopped, and its executor records nothing after the end.
func (s *State) settleSteps(id string) {
	old := s.operations[id]
	if old == nil || !old.IsPlan() || !old.Final() {
		return
	}
	plan := *old
	plan.Steps = slices.Clone(old.Steps)
	for i := range plan.Steps {
		step := &plan.Steps[i]
		m := s.operations[cluster.StepMigration(id, i)]
		settled := step.Status != cluster.StepRunning && step.Operation != ""
		if m == nil || settled {
			continue
		}
		step.Operation = m.ID
		step.Reason = m.Error
		switch {
		case !m.Final():
			step.Status = cluster.StepRunning
		case m.Status == cluster.OpDone:
			step.Status = cluster.StepDone
			step.Reason = ""
		case m.Refused:
			step.Status = cluster.StepWithdrawn
		default:
			step.Status = cluster.StepFailed
		}
	}
	s.putOperation(&plan)
}

// EndPlan gives a plan a final status, withdraws its unstarted steps, and returns the *Operation. It is idempotent.
type EndPlan struct {
	Operation string                  `json:"operation"`
	Status    cluster.OperationStatus `json:"status"`
	Error     string                  `json:"error"`
	At        time.Time               `json:"at"`
}

func (c EndPlan) apply(s *State) (any, error) {
	old, err := s.mustOperation(c.Operation, cluster.PlanKinds()...)
	if err != nil {
		return nil, err
	}
	op := *old
	op.Status = c.Status
	op.Error = c.Error
	op.Ended = c.At
	if !op.Final() {
		return nil, cluster.Refuse(cluster.ErrInvalid, "a plan cannot end as %q; use %s, %s or %s", c.Status,
			cluster.OpDone, cluster.OpFailed, cluster.OpAborted)
	}
	if old.Final() {
		if old.Status == c.Status {
			return old, nil
		}
		return nil, cluster.Refuse(cluster.ErrStale, "the %s %s has already finished as %s", old.Kind, old.ID,
			old.Status)
	}
	op.Steps = slices.Clone(old.Steps)
	for i := range op.Steps {
		if step := &op.Steps[i]; step.Status == "" {
			step.Status = cluster.StepWithdrawn
			step.Reason = "the plan finished before this step started"
		}
	}
	s.putOperation(&op)
	return s.operations[op.ID], nil
}
