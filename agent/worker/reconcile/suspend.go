package reconcile

import (
	"context"
	"errors"

	"github.com/vzcluster/vzcluster/agent/ownership"
	"github.com/vzcluster/vzcluster/agent/peer"
	"github.com/vzcluster/vzcluster/agent/worker/applied"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/cluster/state"
	"github.com/vzcluster/vzcluster/runtime"
)

// suspend writes a container's memory to disk. If that fails, it sets the desired state back to running and reports the
// reason.
func (rc *Reconciler) suspend(ctx context.Context, c *cluster.Container) error {
	spec, err := rc.Spec(c)
	if err != nil {
		return err
	}
	err = rc.Guard.Check(c, ownership.Everything)
	if rc.kills.take(c.ID) && err == nil {
		err = rc.Suspender.EndSessions(ctx, c.ID)
	}
	if err == nil {
		err = rc.Tasks.Interrupts.Run(ctx, c.ID, "", func(ctx context.Context) error {
			return rc.Suspender.Suspend(ctx, spec)
		})
	}
	if err == nil {
		rc.Guard.MarkSaved(c)
		rc.Log.Info("suspended a container", "container", c.ID)
		return nil
	}
	if ctx.Err() != nil {
		return err
	}
	rc.Log.Error("failed to suspend a container", "container", c.ID, "error", err)
	rc.Record(c.NewEvent(cluster.TypeTaskFailed, "was not suspended", runtime.Explain(err, rc.Host)))
	a := applied.State{Generation: c.Generation, Epoch: c.Epoch, Limits: c.Limits}
	a.Hostname = rc.Applied.Get(c.ID).Hostname
	if errors.Is(err, runtime.ErrBroken) {
		if err := rc.Lifecycle.Kill(ctx, c.ID); err != nil {
			return err
		}
		a.Epoch-- // triggers a restart, as after any fault
	}
	if err := rc.Applied.Record(c.ID, a); err != nil {
		return err
	}
	_, err = rc.commitReport(ctx, state.ReportContainer{
		ID: c.ID, Host: rc.Host, Generation: c.Generation, State: cluster.Running,
		Detail: peer.NotSuspended + runtime.Explain(err, rc.Host), Resumed: true,
		CheckpointFailure: runtime.CheckpointFailure(err.Error()),
	})
	if err != nil {
		return err
	}
	// or the next step would retry
	return rc.Store.WaitFor(ctx, func(s *state.State) bool { return s.Container(c.ID) != c })
}
