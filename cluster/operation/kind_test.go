package operation

import (
	"slices"
	"testing"

	"github.com/vzcluster/vzcluster/cluster"
)

func TestTasksAndPlansRunWhereTheirCommandsExpect(t *testing.T) {
	places := map[Place][]cluster.OperationKind{Owner: cluster.TaskKinds(), Leader: cluster.PlanKinds()}
	for place, names := range places {
		for _, name := range names {
			if got := KindOf(&cluster.Operation{Kind: name}).RunsOn; got != place {
				t.Errorf("the kind %s runs on %d, want %d", name, got, place)
			}
		}
	}
}

// State.Obstacle finds holds on the record, the processes and the disks only through the lock of their container.
func TestWorkOnAHostLocksItsContainer(t *testing.T) {
	for _, kind := range Kinds() {
		op := &cluster.Operation{Kind: kind.Name, Container: 101, Task: &cluster.Task{Clone: 102}}
		holds := HoldsOf(op)
		for _, hold := range holds {
			needsLock := hold.Part != Location && hold.Part != Snapshot
			if needsLock && !slices.Contains(holds, Change(hold.Container)[0]) {
				t.Errorf("the kind %s holds the %s of a container that it does not lock", kind.Name, hold.Part)
			}
		}
		if kind.RunsOn != Leader && !Conflicts(holds, Change(101)) {
			t.Errorf("the kind %s does not lock its container", kind.Name)
		}
	}
}
