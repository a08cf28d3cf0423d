package migrate

import (
	"context"
	"testing"

	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/cluster/state"
)

func (r *run) makeReady(owner, standby string) {
	r.must(state.AssignStandby{ID: ctid, Serial: r.container().HA.Serial, Host: standby})
	c := r.container()
	r.must(state.ReportStandby{
		ID: ctid, Host: owner, Generation: c.Generation, Serial: c.HA.Serial, Layout: c.DiskLayout(),
	})
}

func (r *run) failOver() {
	c := r.container()
	r.must(state.BeginFailover{ID: ctid, Host: c.Host, Generation: c.Generation})
	r.must(state.CommitFailover{ID: ctid, Host: c.HA.Standby, Attempt: 1})
}

// fixedCluster is a leader whose state does not change.
type fixedCluster struct {
	Cluster
	state *state.State
}

func (f fixedCluster) State() *state.State      { return f.state }
func (f fixedCluster) Changed() <-chan struct{} { return nil }
func (f fixedCluster) Read(_ context.Context, id int) (*cluster.Container, error) {
	return f.state.Container(id), nil
}

// A failover to the target leaves the same owner and generation as a commit would.
func TestAFailoverIsNotReadAsACommit(t *testing.T) {
	r := newRun(t, cluster.ModeLive)
	r.must(state.AbortMigration{Operation: operation})
	r.must(state.SetContainer{ID: ctid, Values: cluster.Values{"rpo": cluster.Millis(5000)}})
	r.makeReady("a", "b")
	r.must(state.BeginMigration{Operation: cluster.Operation{
		ID: "op2", Container: ctid, Generation: 1, From: "a", Migration: cluster.Migration{To: "b"},
	}})
	r.failOver()
	op, _, err := (&ClusterCoordinator{Host: "a", Cluster: fixedCluster{state: r.state}}).Read(testContext(t), "op2")
	if err != nil || outcomeOf(op) != Aborted {
		t.Errorf("the migration is %+v, %v", op, err)
	}
}

func TestRecoverDoesNotRestoreWhatHasFailedOver(t *testing.T) {
	r := committedCheckpoint(t)
	op := r.op()
	r.must(state.FinishMigration{Operation: operation})
	r.must(state.SetContainer{ID: ctid, Values: cluster.Values{"rpo": cluster.Millis(5000)}})
	r.makeReady("b", "a")
	r.failOver()
	if err := r.target(r.agents["b"]).Recover(testContext(t), op, spec()); err != nil {
		t.Fatal(err)
	}
	if c := r.copies["b"]; c == nil || c.running {
		t.Errorf("the former owner has the copy %+v, want only its layer", c)
	}
}
