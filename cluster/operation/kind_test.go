package operation

import (
	"slices"
	"testing"

	"github.com/vzcluster/vzcluster/cluster"
)

func TestPlansRunOnTheLeader(t *testing.T) {
	for _, name := range cluster.PlanKinds() {
		if got := KindOf(&cluster.Operation{Kind: name}).RunsOn; got != Leader {
			t.Errorf("the kind %s runs on %d", name, got)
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
