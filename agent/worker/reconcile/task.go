package reconcile

import (
	"context"
	"errors"
	"strings"
	"time"

	"github.com/vzcluster/vzcluster/agent/worker/applied"
	"github.com/vzcluster/vzcluster/agent/worker/tasks"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/cluster/state"
	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/sys/stall"
)

// runTask runs the task that has locked c from the start, even if an earlier agent did part of it, and commits the
// result. It checks with the leader first, because the replica may be behind.
func (rc *Reconciler) runTask(ctx context.Context, c *cluster.Container) error {
	now, err := rc.Store.Read(ctx, c.ID)
	if err != nil {
		return err
	}
	op := rc.Store.State().Operation(now.Operation)
	if op == nil || now.Operation != c.Operation {
		return rc.waitTaskEnded(ctx, c)
	}
	rc.Log.Info("started a task", "container", c.ID, "operation", op.ID, "kind", op.Kind)
	end := state.EndTask{Operation: op.ID}
	var pause time.Duration
	run := func(ctx context.Context) (err error) {
		if op.Kind == cluster.OpRestore { // the container has no processes yet, and the target sets the pace
			defer stall.Exempt(ctx)()
		}
		if op.Kind == cluster.OpClone && op.Task.Memory { // the task starts it
			admitted, err := rc.Admit(now)
			defer admitted()
			if err != nil {
				return err
			}
		}
		if op.Backup != nil {
			end.Notes, err = rc.Tasks.Backups.RunTask(ctx, op, now)
		} else if op.Kind == cluster.OpMoveStorage {
			end.Result, err = rc.Mover.Move(ctx, op, now)
		} else {
			end.Bytes, pause, err = rc.Tasks.Run(ctx, op, now)
		}
		return err
	}
	err = rc.interrupts.run(ctx, c.ID, op.ID, run)
	if errors.As(err, new(interruptedError)) && errors.Is(err, tasks.ErrUnfinished) { // it has passed its commit
		err = run(ctx)
	}
	if ctx.Err() != nil {
		return ctx.Err() // the next agent starts over
	}
	if errors.Is(err, tasks.ErrUnfinished) {
		return err
	}
	if err != nil {
		rc.Log.Error("a task failed", "container", c.ID, "operation", op.ID, "error", err)
		if op.Kind != cluster.OpSwitch { // it restores other processes than the container's
			end.CheckpointFailure = runtime.CheckpointFailure(err.Error())
		}
		end.Error = runtime.Explain(err, rc.Host)
		switch level := rc.Store.State().Level(); {
		case errors.Is(err, tasks.ErrProcessesEnded):
			ended := tasks.ErrProcessesEnded.Error()
			end.Error = strings.TrimSuffix(end.Error, "\n"+ended) + "; " + ended
			end.Failure = cluster.FailureProcessesEnded.At(level)
		case errors.Is(err, runtime.ErrTrialFailed):
			end.Failure = cluster.FailureTrial.At(level)
		}
	}
	restarts := op.Kind == cluster.OpMoveStorage && !cluster.IsLiveMode(op.Mode) && now.State == cluster.Running
	if err != nil || restarts {
		if err := rc.RecoverAfterTask(ctx, op.Kind, c); err != nil {
			return err
		}
	}
	if rc.Store.State().Level() >= state.PausesLevel { // a report cannot raise the level
		end.PauseMS = (pause + time.Millisecond - 1).Milliseconds()
	}
	end.At = time.Now().UTC()
	if _, err := rc.Store.Commit(ctx, end); err != nil {
		return err
	}
	rc.Tasks.Forget(c.ID)
	return rc.waitTaskEnded(ctx, c)
}

// RecoverAfterTask thaws a container that a failed or interrupted task left frozen. If the container is not running, it
// arranges a restart, provided that the container should run and the task may have stopped it.
func (rc *Reconciler) RecoverAfterTask(ctx context.Context, kind cluster.OperationKind, c *cluster.Container) error {
	st, err := rc.Inspector.Status(c.ID)
	if err == nil && st.Running && st.Frozen {
		spec, err := rc.Spec(c)
		if err != nil {
			return err
		}
		return rc.Checkpointer.Thaw(ctx, spec)
	}
	last := rc.Applied.Get(c.ID)
	failed := last.Failed != "" && last.Current(c)
	if err != nil {
		return err
	}
	if st.Running || kind == cluster.OpBackup || failed {
		return nil
	}
	return rc.Applied.Record(c.ID, applied.State{Generation: c.Generation, Epoch: c.Epoch - 1})
}

// waitTaskEnded waits until the replica shows that the task has ended, so that it is not run again.
func (rc *Reconciler) waitTaskEnded(ctx context.Context, c *cluster.Container) error {
	return rc.Store.WaitFor(ctx, func(s *state.State) bool {
		op := s.ActiveTask(c.ID)
		return op == nil || op.ID != c.Operation
	})
}
