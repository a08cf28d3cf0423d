package operations

import (
	"testing"

	"github.com/vzcluster/vzcluster/agent/worker"
	"github.com/vzcluster/vzcluster/agent/worker/applied"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/testenv"
)

type nothingRuns struct{ worker.Inspector }

func (nothingRuns) Status(int) (runtime.Status, error) { return runtime.Status{}, nil }

func TestFailedTaskRestartsNoContainerThatWasDown(t *testing.T) {
	c := &cluster.Container{ID: 101, Status: cluster.Status{Generation: 1, Epoch: 2, Desired: cluster.WantRunning}}
	for failed, outcome := range map[string]Outcome{"": {NeverStops: true}, "init exited": {}} {
		rc := &Runner{Host: &Host{Inspector: nothingRuns{}}}
		var err error
		rc.Applied, err = applied.Open(t.TempDir(), nil)
		testenv.Must(t, err)
		testenv.Must(t, rc.Applied.Record(c.ID, applied.State{Generation: 1, Epoch: 2, Failed: failed}))
		if err := rc.Recover(t.Context(), c, outcome); err != nil || rc.Applied.Get(c.ID).Epoch != c.Epoch {
			t.Errorf("%q: the applied state is %+v: %v", failed, rc.Applied.Get(c.ID), err)
		}
	}
}
