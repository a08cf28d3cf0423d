package reconcile

import (
	"testing"

	"github.com/vzcluster/vzcluster/agent/worker"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/runtime"
)

type nothingRuns struct{ worker.Inspector }

func (nothingRuns) Status(int) (runtime.Status, error) { return runtime.Status{}, nil }

func TestFailedTaskRestartsNoContainerThatWasDown(t *testing.T) {
	t.Chdir(t.TempDir())
	c := &cluster.Container{ID: 101, Generation: 1, Epoch: 2, Desired: cluster.WantRunning}
	for kind, failed := range map[cluster.OperationKind]string{cluster.OpBackup: "", cluster.OpSnapshot: "init exited"} {
		rc := &Reconciler{Inspector: nothingRuns{}, applied: map[int]appliedState{c.ID: {Generation: 1, Epoch: 2, Failed: failed}}}
		if err := rc.RecoverAfterTask(t.Context(), kind, c); err != nil || rc.applied[c.ID].Epoch != c.Epoch {
			t.Errorf("%s: the applied state is %+v: %v", kind, rc.applied[c.ID], err)
		}
	}
}
