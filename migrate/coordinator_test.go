package migrate

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/cluster/state"
)

// lateReplica is a Cluster whose replica has the leader's state once caughtUp is closed.
type lateReplica struct {
	Cluster
	leader   *state.State
	caughtUp chan struct{}
}

func (l lateReplica) Changed() <-chan struct{} { return l.caughtUp }

func (l lateReplica) State() *state.State {
	select {
	case <-l.caughtUp:
		return l.leader
	default:
		return state.NewState()
	}
}

func (l lateReplica) Read(ctx context.Context, id int) (*cluster.Container, error) {
	return l.leader.Container(id), ctx.Err()
}

// A maintenance migrates containers to a host as soon as that host is back, which can be before it gets the log.
func TestTargetWaitsForItsReplica(t *testing.T) {
	leader := newRun(t, cluster.ModeLive).state
	synctest.Test(t, func(t *testing.T) {
		replica := lateReplica{leader: leader, caughtUp: make(chan struct{})}
		time.AfterFunc(11*time.Second, func() { close(replica.caughtUp) })
		op, _, err := (&ClusterCoordinator{Host: "b", Cluster: replica}).Read(t.Context(), operation)
		if err != nil || op.Status != cluster.OpRunning {
			t.Errorf("got %+v, %v", op, err)
		}
	})
}
