package state

import (
	"cmp"
	"maps"
	"slices"
	"time"

	"github.com/vzcluster/vzcluster/cluster"
)

// This file alone begins, ends and forgets the record of an operation. An ended operation stays until it is neither
// recent, nor needed by its parent, nor awaited by a host.

const (
	// maxEndedOperations is the number of most recently ended operations that always stay.
	maxEndedOperations = 200
	// Up to maxRecentOperations stay for readingTime after their end, so that their waiters can read them.
	readingTime         = time.Minute
	maxRecentOperations = 1000
	// endingsLevel is the feature level of State.endings and of SettleOperations.
	endingsLevel cluster.Level = 3
)

// ending is the end of one operation. State.endings has them in the order of the log, which no clock can disturb.
type ending struct {
	Operation string `json:"operation" since:"3"`
	// Awaits lists the hosts that may not have acted on the outcome yet.
	Awaits []string `json:"awaits,omitempty" since:"3"`
}

// Operation returns an operation, or nil if it is unknown or has been forgotten.
func (s *State) Operation(id string) *cluster.Operation { return s.operations[id] }

// Operations returns all operations, sorted by start time.
func (s *State) Operations() []*cluster.Operation {
	return slices.SortedFunc(maps.Values(s.operations), func(a, b *cluster.Operation) int {
		return cmp.Or(a.Started.Compare(b.Started), cmp.Compare(a.ID, b.ID))
	})
}

// ErrNoOperation returns the ErrNotFound for an operation that the state does not have.
func ErrNoOperation(id string) error {
	return cluster.Refuse(cluster.ErrNotFound,
		"operation %q not found; it may have ended long ago, which 'vzcluster events' shows", id)
}

func (s *State) mustOperation(id string, kinds ...cluster.OperationKind) (*cluster.Operation, error) {
	op := s.operations[id]
	if op == nil {
		return nil, ErrNoOperation(id)
	}
	if !slices.Contains(kinds, op.Kind) {
		return nil, cluster.Refuse(cluster.ErrInvalid, "operation %s is a %s", id, op.Kind)
	}
	return op, nil
}

// checkNewOperation validates the common fields of a new operation and resets its status.
func (s *State) checkNewOperation(op *cluster.Operation, kinds ...cluster.OperationKind) error {
	if op.ID == "" {
		return cluster.Refuse(cluster.ErrInvalid, "an operation needs an id")
	}
	if s.operations[op.ID] != nil {
		return cluster.Refuse(cluster.ErrConflict, "operation %q already exists; choose another id", op.ID)
	}
	if op.Kind == "" && len(kinds) == 1 {
		op.Kind = kinds[0]
	}
	if !slices.Contains(kinds, op.Kind) {
		return cluster.Refuse(cluster.ErrInvalid, "an operation of kind %q cannot be started by this command", op.Kind)
	}
	op.Status = cluster.OpRunning
	op.Error = ""
	op.Result = nil
	return nil
}

// putOperation stores a new or changed operation. When that ends one, it forgets those that nobody needs any more.
func (s *State) putOperation(op *cluster.Operation) {
	old := s.operations[op.ID]
	put(s, &s.operations, op.ID, op)
	hadEnded := old != nil && old.Final()
	if !op.Final() || hadEnded {
		return
	}

	if s.Level() >= endingsLevel {
		end := ending{Operation: op.ID}
		if op.Kind == cluster.OpMigrate { // a host keeps its copy frozen until it has read the outcome
			end.Awaits = []string{op.From, op.To}
		}
		s.endings = append(slices.Clip(s.endings), end)
	}
	if op.IsPlan() {
		s.settleSteps(op.ID)
	} else {
		s.settleSteps(op.Parent)
	}
	s.forgetOperations(op)
}

// allEndings returns the ends of all ended operations, oldest first. Those from before endingsLevel come first.
func (s *State) allEndings() []ending {
	listed := make(map[string]bool, len(s.endings))
	for _, e := range s.endings {
		listed[e.Operation] = true
	}
	var earlier []*cluster.Operation
	for _, op := range s.operations {
		if op.Final() && !listed[op.ID] {
			earlier = append(earlier, op)
		}
	}
	slices.SortFunc(earlier, func(a, b *cluster.Operation) int {
		return cmp.Or(a.Ended.Compare(b.Ended), cmp.Compare(a.ID, b.ID))
	})

	var all []ending
	for _, op := range earlier {
		all = append(all, ending{Operation: op.ID})
	}
	return append(all, s.endings...)
}

// forgetOperations drops the ended operations that nobody needs after the end of last.
func (s *State) forgetOperations(last *cluster.Operation) {
	isMember := func(host string) bool { return s.hosts[host] != nil }
	all := s.allEndings()
	forgotten := map[string]bool{}
	for i, e := range withoutLatest(all) {
		op := s.operations[e.Operation]
		isRecent := last.Ended.Sub(op.Ended).Abs() < readingTime && len(all)-i <= maxRecentOperations
		isAwaited := slices.ContainsFunc(e.Awaits, isMember)
		if !isRecent && !isAwaited && !s.isNeededByParent(op) {
			forgotten[op.ID] = true
		}
	}
	if len(forgotten) == 0 {
		return
	}
	ids := slices.Collect(maps.Keys(forgotten))
	drop(s, &s.operations, ids...)
	drop(s, &s.cloneJobs, ids...)
	s.endings = slices.DeleteFunc(slices.Clone(s.endings), func(e ending) bool { return forgotten[e.Operation] })
}

// withoutLatest leaves out the endings that always stay.
func withoutLatest(all []ending) []ending { return all[:max(0, len(all)-maxEndedOperations)] }

// isNeededByParent reports whether an ended step has a parent that may still read it.
func (s *State) isNeededByParent(op *cluster.Operation) bool {
	parent := s.operations[op.Parent]
	if parent == nil || parent.Final() || parent.HasItems() { // an item has a copy of the result
		return false
	}
	isRecordedAsDone := func(step cluster.Move) bool {
		return step.Operation == op.ID && step.Status == cluster.StepDone
	}
	return !slices.ContainsFunc(parent.Steps, isRecordedAsDone)
}

// Unsettled returns the IDs of the ended operations that are old enough to be forgotten, but wait for the
// SettleOperations of a host.
func (s *State) Unsettled(host string) (ids []string) {
	for _, e := range withoutLatest(s.endings) {
		if slices.Contains(e.Awaits, host) {
			ids = append(ids, e.Operation)
		}
	}
	return ids
}

// SettleOperations records that a host has acted on the outcomes of ended operations. It is idempotent.
type SettleOperations struct {
	Host       string   `json:"host" since:"3"`
	Operations []string `json:"operations" since:"3"`
}

// Since implements cluster.Leveled.
func (SettleOperations) Since() cluster.Level { return endingsLevel }

func (c SettleOperations) apply(s *State) (any, error) {
	isSender := func(host string) bool { return host == c.Host }
	endings := slices.Clone(s.endings)
	for i, e := range endings {
		if slices.Contains(e.Awaits, c.Host) && slices.Contains(c.Operations, e.Operation) {
			endings[i].Awaits = slices.DeleteFunc(slices.Clone(e.Awaits), isSender)
			s.endings = endings
			s.touch()
		}
	}
	return nil, nil
}

// unlock releases the container of an operation and applies change to it.
func (s *State) unlock(op *cluster.Operation, change func(*cluster.Container)) {
	old := s.containers.get(op.Container)
	if old == nil || old.Operation != op.ID {
		return
	}
	ct := *old
	ct.Operation = ""
	change(&ct)
	s.putContainer(&ct)
}
