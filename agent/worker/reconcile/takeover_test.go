package reconcile

import (
	"context"
	"testing"

	"github.com/vzcluster/vzcluster/agent/worker"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/runtime"
)

type mountedRoot struct{ worker.Inspector }

func (mountedRoot) Status(int) (runtime.Status, error) { return runtime.Status{Left: true}, nil }

type killRecorder struct {
	worker.Lifecycle
	killed bool
}

func (k *killRecorder) Kill(context.Context, int) error {
	k.killed = true
	return nil
}

// A stopped container that has failed over is prepared at every step, also while a user copies files.
func TestTakeoverSparesALockedRoot(t *testing.T) {
	for _, locked := range []bool{false, true} {
		var k killRecorder
		takeover := Takeover{
			Inspector: mountedRoot{}, Lifecycle: &k, Promote: func(*cluster.Container) error { return nil },
		}
		if err := takeover.prepare(t.Context(), &cluster.Container{ID: 101}, locked); err != nil || k.killed == locked {
			t.Errorf("locked: %v, torn down: %v, error: %v", locked, k.killed, err)
		}
	}
}
