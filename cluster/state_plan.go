package cluster

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
)

// planKinds lists the kinds of operation that have steps.
func planKinds() []OperationKind {
	return []OperationKind{OpDrain, OpConsolidate, OpRebalance, OpMaintain, OpPreempt}
}

// IsPlan reports whether the operation consists of migrations.
func (o *Operation) IsPlan() bool { return slices.Contains(planKinds(), o.Kind) }

// Active reports whether a plan may have moves in progress.
func (o *Operation) Active() bool { return o.Status == OpRunning || o.Status == OpPaused }

func (c BeginPlan) apply(s *State) (any, error) {
	op := c.Operation
	proposed := op.Status == OpProposed
	if err := s.checkNewOperation(&op, planKinds()...); err != nil {
		return nil, err
	}
	if op.Kind == OpDrain {
		if _, err := s.mustHost(op.Host); err != nil {
			return nil, err
		}
	}
	if op.Kind == OpPreempt {
		if err := s.checkPreempt(&op); err != nil {
			return nil, err
		}
	}
	if proposed {
		op.Status = OpProposed
	} else if err := s.checkNoOtherPlan(&op); err != nil {
		return nil, err
	}
	op.Steps = slices.Clone(op.Steps)
	put(s, &s.operations, op.ID, &op)
	s.pruneProposals()
	return &op, nil
}

// checkPreempt checks that the container is waiting and that all victims have a lower priority.
func (s *State) checkPreempt(op *Operation) error {
	if _, err := s.mustHost(op.Host); err != nil {
		return err
	}
	c, err := s.mustContainer(op.Container)
	if err != nil {
		return err
	}
	if !c.Waiting() {
		return Refuse(ErrStale, "%s is no longer waiting for capacity; it is on %s", c.Ref(), c.Host)
	}
	for _, step := range op.Steps {
		if o := s.containers.get(step.Container); o != nil && o.Rules.Priority >= c.Rules.Priority {
			return Refuse(ErrConflict, "cannot preempt %s with priority %d for %s with priority %d", o.Ref(), o.Rules.Priority, c.Ref(), c.Rules.Priority)
		}
	}
	return nil
}

// Preemptions returns the active preemption plans.
func (s *State) Preemptions() (plans []*Operation) {
	for _, o := range s.operations {
		if o.Kind == OpPreempt && o.Active() {
			plans = append(plans, o)
		}
	}
	slices.SortFunc(plans, func(a, b *Operation) int { return strings.Compare(a.ID, b.ID) })
	return plans
}

// PreemptionFor returns the active preemption plan for a container, or nil.
func (s *State) PreemptionFor(id int) *Operation {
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
		if o.Status == OpProposed {
			ids = append(ids, o.ID)
		}
	}
	drop(s, &s.operations, ids[:max(0, len(ids)-maxProposals)]...)
}

// checkNoOtherPlan fails if another plan is active. Different hosts may be drained concurrently, because each move is
// checked when it starts.
func (s *State) checkNoOtherPlan(op *Operation) error {
	for _, o := range s.Operations() {
		if !o.IsPlan() || !o.Active() || o.ID == op.ID {
			continue
		}
		if o.Kind == OpDrain && op.Kind == OpDrain && o.Host != op.Host {
			continue
		}
		what := "a " + string(o.Kind)
		switch o.Kind {
		case OpDrain:
			what = "the drain of host " + o.Host
		case OpPreempt:
			what = "a preemption plan for host " + o.Host
		}
		return Refuse(ErrConflict, "%s is in progress (operation %s, %s); wait until it has finished, or stop it with 'vzcluster plan stop %s'", what, o.ID, o.Status, o.ID)
	}
	return nil
}

func (c SetPlan) apply(s *State) (any, error) {
	old, err := s.mustOperation(c.Operation, planKinds()...)
	if err != nil {
		return nil, err
	}
	op := *old
	op.Status, op.Error = c.Status, c.Why
	switch {
	case old.Status == c.Status:
		return old, nil
	case old.Final():
		return nil, Refuse(ErrStale, "the %s %s is %s; create a new plan", old.Kind, old.ID, old.Status)
	case c.Status == OpRunning:
		if err := s.checkNoOtherPlan(&op); err != nil {
			return nil, err
		}
	case c.Status == OpPaused && old.Status == OpRunning:
	default:
		return nil, Refuse(ErrConflict, "the %s %s is %s and cannot become %s", old.Kind, old.ID, old.Status, c.Status)
	}
	put(s, &s.operations, op.ID, &op)
	return &op, nil
}

// activePlan returns a plan whose steps may change.
func (s *State) activePlan(id string) (*Operation, error) {
	op, err := s.mustOperation(id, planKinds()...)
	if err != nil {
		return nil, err
	}
	if !op.Active() {
		return nil, Refuse(ErrStale, "the %s %s is %s; its steps cannot change now", op.Kind, op.ID, op.Status)
	}
	return op, nil
}

func (c StepPlan) apply(s *State) (any, error) {
	old, err := s.activePlan(c.Operation)
	if err != nil {
		return nil, err
	}
	if c.Step < 0 || c.Step >= len(old.Steps) {
		return nil, Refuse(ErrInvalid, "the %s %s has %d steps; there is no step %d", old.Kind, old.ID, len(old.Steps), c.Step)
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
	put(s, &s.operations, op.ID, &op)
	return &op, nil
}

func (c ExtendPlan) apply(s *State) (any, error) {
	old, err := s.activePlan(c.Operation)
	if err != nil {
		return nil, err
	}
	if c.Known != len(old.Steps) {
		return nil, Refuse(ErrStale, "the %s %s has %d steps, not %d", old.Kind, old.ID, len(old.Steps), c.Known)
	}
	op := *old
	op.Steps = append(slices.Clone(old.Steps), c.Steps...)
	if c.Maintenance != nil {
		round := *c.Maintenance
		op.Maintenance = &round
	}
	put(s, &s.operations, op.ID, &op)
	return &op, nil
}

// StepMigration returns the ID of the migration that step i of a plan starts. It is deterministic, so that the
// migration is found even if the step has not recorded it.
func StepMigration(plan string, i int) string { return fmt.Sprintf("%s-%d", plan, i) }

// settleSteps copies the state of its migrations into the steps of a finished plan. Migrations outlast a plan that was
// stopped, and its executor records nothing after the end.
func (s *State) settleSteps(id string) {
	old := s.operations[id]
	if old == nil || !old.Final() {
		return
	}
	plan := *old
	plan.Steps = slices.Clone(old.Steps)
	for i := range plan.Steps {
		step, m := &plan.Steps[i], s.operations[StepMigration(id, i)]
		if m == nil || step.Status != StepRunning && step.Operation != "" {
			continue
		}
		step.Operation, step.Reason = m.ID, m.Error
		switch {
		case !m.Final():
			step.Status = StepRunning
		case m.Status == OpDone:
			step.Status, step.Reason = StepDone, ""
		case m.Refused:
			step.Status = StepWithdrawn
		default:
			step.Status = StepFailed
		}
	}
	put(s, &s.operations, id, &plan)
}

func (c EndPlan) apply(s *State) (any, error) {
	old, err := s.mustOperation(c.Operation, planKinds()...)
	if err != nil {
		return nil, err
	}
	op := *old
	op.Status, op.Error, op.Ended = c.Status, c.Error, c.At
	if !op.Final() {
		return nil, Refuse(ErrInvalid, "a plan cannot end as %q; use %s, %s or %s", c.Status, OpDone, OpFailed, OpAborted)
	}
	if old.Final() {
		if old.Status == c.Status {
			return old, nil
		}
		return nil, Refuse(ErrStale, "the %s %s has already finished as %s", old.Kind, old.ID, old.Status)
	}
	op.Steps = slices.Clone(old.Steps)
	for i := range op.Steps {
		if step := &op.Steps[i]; step.Status == "" {
			step.Status, step.Reason = StepWithdrawn, "the plan finished before this step started"
		}
	}
	s.finishOperation(&op)
	return cmp.Or(s.operations[op.ID], &op), nil // an old plan may have been dropped at once
}
