package state

import (
	"slices"

	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/cluster/operation"
)

// Obstacle returns an operation in progress that conflicts with some holds, or nil. It prefers one that locks a
// container.
func (s *State) Obstacle(want []operation.Hold) *cluster.Operation { return s.obstacle(want, "") }

// obstacle is Obstacle for a step of the operation with the ID parent, whose holds the step shares.
func (s *State) obstacle(want []operation.Hold, parent string) (found *cluster.Operation) {
	for _, hold := range want {
		if op := s.lockingOperation(hold.Container); operation.Conflicts(operation.HoldsOf(op), want) {
			return op
		}
	}

	isHeldWithoutLock := func(h operation.Hold) bool {
		return h.Part == operation.Location || h.Part == operation.Snapshot
	}
	want = slices.DeleteFunc(slices.Clone(want), func(h operation.Hold) bool { return !isHeldWithoutLock(h) })
	if len(want) == 0 {
		return nil
	}
	for _, op := range s.operations {
		if op.Final() || op.ID == parent || !operation.Conflicts(operation.HoldsOf(op), want) {
			continue
		}
		hasLostItsLock := operation.KindOf(op).RunsOn != operation.Leader && s.lockingOperation(op.Container) != op
		if hasLostItsLock { // an older state can have the tasks of containers that were removed with their host
			continue
		}
		if found == nil || op.ID < found.ID { // every replica names the same one
			found = op
		}
	}
	return found
}

// checkFree returns ErrLocked if an operation conflicts with some holds on a container. See obstacle for parent.
func (s *State) checkFree(c *cluster.Container, want []operation.Hold, parent string) error {
	const remedy = "try again when it has finished"
	switch op := s.obstacle(want, parent); {
	case op == nil:
		return nil
	case op.Kind == cluster.OpMigrate:
		return cluster.Refuse(cluster.ErrLocked, "%s is being migrated (operation %s); %s", c.Ref(), op.ID, remedy)
	case op.ID != c.Operation:
		return cluster.Refuse(cluster.ErrLocked, "snapshot %q of %s is being cloned (operation %s); %s",
			op.Task.Snapshot, c.Ref(), op.ID, remedy)
	default:
		return cluster.Refuse(cluster.ErrLocked, "a %s of %s is in progress (operation %s); %s",
			op.Kind, c.Ref(), op.ID, remedy)
	}
}

// checkUnlocked returns ErrLocked if an operation forbids a change of a container's record.
func (s *State) checkUnlocked(c *cluster.Container) error {
	return s.checkFree(c, operation.Change(c.ID), "")
}

// unlocked returns a container, or an error if checkUnlocked fails.
func (s *State) unlocked(id int) (*cluster.Container, error) {
	ct, err := s.mustContainer(id)
	if err != nil {
		return nil, err
	}
	return ct, s.checkUnlocked(ct)
}

// checkMayBegin returns ErrLocked if the holds of a new operation on a container conflict with those of another one.
// It returns ErrConflict for a migration that would restart processes of which its user did not know.
func (s *State) checkMayBegin(c *cluster.Container, op *cluster.Operation) error {
	if op.IfInactive && !c.IsInactive() {
		return cluster.Refuse(cluster.ErrConflict, "the state of %s has just changed; try again", c.Ref())
	}
	return s.checkFree(c, operation.HoldsOf(op), op.Parent)
}

// ActiveMigration returns the running or committed migration that locks the container, or nil.
func (s *State) ActiveMigration(ct int) *cluster.Operation {
	if op := s.lockingOperation(ct); op != nil && op.Kind == cluster.OpMigrate {
		return op
	}
	return nil
}

// ActiveTask returns the task to run on the container, or nil. A clone that its original's task locks has none.
func (s *State) ActiveTask(ct int) *cluster.Operation {
	op := s.lockingOperation(ct)
	isTask := operation.KindOf(op).RunsOn == operation.Owner
	if isTask && op.Container == ct && op.Status == cluster.OpRunning {
		return op
	}
	return nil
}

func (s *State) lockingOperation(ct int) *cluster.Operation {
	if c := s.containers.get(ct); c != nil {
		return s.operations[c.Operation]
	}
	return nil
}
