package migrate

import (
	"testing"

	"github.com/vzcluster/vzcluster/agent/worker/lock"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/cluster/state"
)

// lockingAgent is the part of an Agent that Manager.Handle uses. It reports each lock that it refuses.
type lockingAgent struct {
	Agent
	state   *state.State
	locks   lock.Table
	refused chan struct{}
}

func (a *lockingAgent) State() *state.State { return a.state }

func (a *lockingAgent) Changed() <-chan struct{} { return nil }

func (a *lockingAgent) Enqueue(int) {}

func (a *lockingAgent) Lock(op *cluster.Operation) (func(), bool) {
	unlock, ok := a.locks.Migrate(op)
	if !ok {
		a.refused <- struct{}{}
	}
	return unlock, ok
}

// A user can start a migration while the target still removes its copy from a refused one.
func TestTargetWaitsForAnEarlierMigration(t *testing.T) {
	ctx, r := testContext(t), newRun(t, cluster.ModeLive)
	a := &lockingAgent{state: r.state, refused: make(chan struct{}, 1)}
	mgr := NewManager(a, r.source(r.agents["b"]), r.target(r.agents["b"]))
	earlier := &cluster.Operation{ID: "earlier", Container: ctid}
	if !mgr.claim(earlier) {
		t.Fatal("the container is locked")
	}
	ours, theirs := connect(t)
	r.conn = ours
	go func() {
		mgr.Handle(ctx, theirs, "a")
		r.targetDone <- nil
	}()
	go func() { r.sourceDone <- r.source(r.agents["a"]).Run(ctx, r.op(), spec()) }()
	<-a.refused
	mgr.release(earlier)
	r.settle(ctx, "")
	r.verify()
	if op := r.op(); op.Status != cluster.OpDone {
		t.Errorf("the migration is %s: %s", op.Status, op.Error)
	}
}
