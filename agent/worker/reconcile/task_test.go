package reconcile

import (
	"testing"

	"github.com/vzcluster/vzcluster/agent/worker"
	"github.com/vzcluster/vzcluster/agent/worker/applied"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/runtime"
)

type nothingRuns struct{ worker.Inspector }

func (nothingRuns) Status(int) (runtime.Status, error) { return runtime.Status{}, nil }

func recordsWith(t *testing.T, id int, a applied.State) *applied.Records {
	t.Helper()
	l, err := applied.Open(t.TempDir(), nil)
	if err == nil {
		err = l.Record(id, a)
	}
	if err != nil {
		t.Fatal(err)
	}
	return l
}

func TestFailedTaskRestartsNoContainerThatWasDown(t *testing.T) {
	c := &cluster.Container{ID: 101, Status: cluster.Status{Generation: 1, Epoch: 2, Desired: cluster.WantRunning}}
	for kind, failed := range map[cluster.OperationKind]string{
		cluster.OpBackup: "", cluster.OpSnapshot: "init exited",
	} {
		rc := &Reconciler{Runtime: worker.Runtime{Inspector: nothingRuns{}}}
		rc.Applied = recordsWith(t, c.ID, applied.State{Generation: 1, Epoch: 2, Failed: failed})
		if err := rc.RecoverAfterTask(t.Context(), kind, c); err != nil || rc.Applied.Get(c.ID).Epoch != c.Epoch {
			t.Errorf("%s: the applied state is %+v: %v", kind, rc.Applied.Get(c.ID), err)
		}
	}
}
