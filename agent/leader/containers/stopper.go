package containers

import (
	"cmp"
	"context"
	"errors"
	"sync"
	"time"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/agent/peer"
	"github.com/vzcluster/vzcluster/agent/rpc"
	"github.com/vzcluster/vzcluster/agent/store"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/cluster/operation"
	"github.com/vzcluster/vzcluster/cluster/state"
)

// Stopper ends the operations on containers before their commit. The state decides that for migrations and backups. For
// a task, the container's host decides, because the commit of a task is a rename on its disk.
type Stopper struct {
	Store *store.Store
	Peers *peer.Client
}

// Stop ends an operation that is no plan, and returns it. After the commit it fails with api.CodeConflict.
func (st Stopper) Stop(ctx context.Context, op *cluster.Operation, reason string) (*cluster.Operation, error) {
	return st.stop(ctx, op, peer.InterruptRequest{Operation: op.ID, Reason: reason})
}

func (st Stopper) stop(
	ctx context.Context, op *cluster.Operation, req peer.InterruptRequest,
) (ended *cluster.Operation, err error) {
	now := time.Now().UTC()
	switch {
	case op.Kind == cluster.OpMigrate:
		abort := state.AbortMigration{Operation: op.ID, Reason: req.Reason, At: now}
		ended, err = store.CommitAs[*cluster.Operation](ctx, st.Store, abort)
	case op.Backup != nil:
		end := state.EndBackup{Operation: op.ID, Error: req.Reason, At: now}
		ended, err = store.CommitAs[*cluster.Operation](ctx, st.Store, end)
	case op.Kind == cluster.OpClones:
		ended, err = st.stopClones(ctx, op, req.Reason)
	default:
		ended, err = st.stopTask(ctx, op, req)
	}
	if err != nil && !errors.Is(err, cluster.ErrStale) {
		return nil, err
	}
	undone := ended != nil && ended.Final() && ended.Status != cluster.OpDone
	if !undone {
		return nil, api.Errorf(api.CodeConflict, "it only goes forward; see 'vzcluster operation show "+op.ID+"'",
			"operation %s has passed its commit and can no longer be stopped", op.ID)
	}
	return ended, nil
}

// stopClones interrupts the steps of an operation of kind OpClones, and ends it.
func (st Stopper) stopClones(ctx context.Context, op *cluster.Operation, reason string) (*cluster.Operation, error) {
	var steps sync.WaitGroup
	for _, step := range st.Store.State().Operations() {
		if step.Parent == op.ID && !step.Final() {
			steps.Go(func() { _, _ = st.Stop(ctx, step, reason) }) // the end discards the clones of hosts that are down
		}
	}
	steps.Wait()
	end := state.EndCloneJob{Operation: op.ID, Error: reason, At: time.Now().UTC()}
	return store.CommitAs[*cluster.Operation](ctx, st.Store, end)
}

// interruptInterval is how often a host is asked again. It may not have begun the task yet, or its agent may restart.
const interruptInterval = 200 * time.Millisecond

// stopTask asks the host of a task to interrupt it, until the task has ended.
func (st Stopper) stopTask(
	ctx context.Context, op *cluster.Operation, req peer.InterruptRequest,
) (*cluster.Operation, error) {
	for ctx.Err() == nil {
		if now := st.Store.State().Operation(op.ID); now == nil || now.Final() {
			return now, nil
		}
		if st.Peers.Down(ctx, op.From) {
			return nil, api.Errorf(api.CodeConflict, "try again when "+op.From+" is back",
				"cannot stop the %s %s: only %s knows how far it has come, and that host is down",
				op.Kind, op.ID, op.From)
		}
		_ = st.Peers.Call(ctx, op.From, api.RoutePeerInterrupt.With(op.Container), req, nil) // it is repeated
		waiting, cancel := context.WithTimeout(ctx, interruptInterval)
		_, _ = st.Store.WaitOperation(waiting, op.ID)
		cancel()
	}
	return nil, api.Errorf(api.CodeTimeout, "see 'vzcluster operation show "+op.ID+"'",
		"%s has not ended the %s %s yet", op.From, op.Kind, op.ID)
}

// StopSaving interrupts the suspend or the sleep that a container is in the middle of. These have no operation.
func (st Stopper) StopSaving(ctx context.Context, c *cluster.Container, reason string) error {
	if c.Waiting() {
		return rpc.ErrNotPlaced(c)
	}
	var found bool
	err := st.Peers.Call(ctx, c.Host, api.RoutePeerInterrupt.With(c.ID), peer.InterruptRequest{Reason: reason}, &found)
	if err == nil && !found {
		return api.Errorf(api.CodeConflict, "see 'vzcluster operation ls'",
			"no operation is in progress on %s", c.Ref())
	}
	return err
}

// Clear ends an operation that conflicts with some holds on one container, or waits for its end if it is committed.
// With kill, the container's processes may be killed for that.
func (st Stopper) Clear(ctx context.Context, holds []operation.Hold, reason string, kill bool) error {
	s := st.Store.State()
	c := s.Container(holds[0].Container)
	op := s.Obstacle(holds)
	if c == nil || op == nil {
		return nil
	}
	if rpc.CallerOf(ctx).Confined && isOfOperator(s, op) {
		return api.Errorf(api.CodeConflict, "try again when it has finished",
			"%s is locked by operation %s, which only an operator of the cluster can stop", c.Ref(), op.ID)
	}
	req := peer.InterruptRequest{Operation: op.ID, Reason: reason}
	req.Kill = kill && op.Container == c.ID // not the original of a clone
	_, err := st.stop(ctx, op, req)
	if api.CodeOf(err) != api.CodeConflict {
		return err
	}
	if op.From != "" && st.Peers.Down(ctx, op.From) {
		return err
	}
	if _, late := st.Store.WaitOperation(ctx, op.ID); late != nil {
		return err
	}
	return nil
}

// isOfOperator reports whether only an operator may end an operation, because operators or schedules begin its like.
func isOfOperator(s *state.State, op *cluster.Operation) bool {
	scheduled := op.Task != nil && op.Task.Schedule != ""
	return scheduled || operation.KindOf(op).ByOperator || operation.KindOf(s.Operation(op.Parent)).ByOperator
}

// forcedStop is the error of the operations that a forced stop ends.
const forcedStop = "a forced stop of the container ended it"

// commit commits a command that needs some holds. With force, it ends the operations that conflict with them.
// The timeout of the request, which ctx has, does not apply to the commit itself.
func (st Stopper) commit(
	request, ctx context.Context, holds []operation.Hold, c state.Command, force bool,
) (*cluster.Container, error) {
	for {
		now, err := store.CommitAs[*cluster.Container](request, st.Store, c)
		if !force || !errors.Is(err, cluster.ErrLocked) {
			return now, err
		}
		if failed := st.Clear(ctx, holds, forcedStop, true); failed != nil || ctx.Err() != nil {
			return nil, cmp.Or(failed, err)
		}
	}
}

// PlanWaitsFor reports whether a running drain or maintenance has had to put off the migration of a container, and
// still has to do it. The container's tasks then give way.
func PlanWaitsFor(plan *cluster.Operation, container int) bool {
	if !operation.KindOf(plan).Evacuates || plan.Status != cluster.OpRunning {
		return false
	}
	putOff := false
	for _, step := range plan.Steps {
		if step.Container != container {
			continue
		}
		switch step.Status {
		case cluster.StepWithdrawn:
			putOff = true
		case cluster.StepDone:
			putOff = false
		}
	}
	return putOff
}
