package operations

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/vzcluster/vzcluster/agent/worker/applied"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/cluster/state"
	"github.com/vzcluster/vzcluster/runtime"
)

// Runner runs the tasks of every kind. All fields must be set.
type Runner struct {
	*Host
	Kinds      map[cluster.OperationKind]Func
	Applied    *applied.Records
	Interrupts *Interrupter
}

// Run runs the task that has locked c from the start, even if an earlier agent did part of it, and commits the result.
// It checks with the leader first, because the replica may be behind. An error means that the task has not ended. The
// caller must hold the container's lock in the mode Step.
func (r *Runner) Run(ctx context.Context, c *cluster.Container) error {
	now, err := r.Store.Read(ctx, c.ID)
	if err != nil {
		return err
	}
	op := r.Store.State().Operation(now.Operation)
	if op == nil || now.Operation != c.Operation {
		return r.waitEnded(ctx, c)
	}
	r.Log.Info("started a task", "container", c.ID, "operation", op.ID, "kind", op.Kind)
	t := &Task{Host: r.Host, Op: op, Params: op.Task, Container: now}
	failure := r.carryOut(ctx, t)
	if ctx.Err() != nil {
		return ctx.Err() // the next agent starts over
	}
	if errors.Is(failure, ErrUnfinished) {
		return failure
	}

	if failure != nil {
		r.Log.Error("a task failed", "container", c.ID, "operation", op.ID, "error", failure)
	}
	if failure != nil || t.Outcome.MayBeDown {
		if err := r.Recover(ctx, c, t.Outcome); err != nil {
			return err
		}
	}
	if a := r.Applied.Get(c.ID).State; failure == nil && t.Outcome.OtherMemory && a.Hostname != "" {
		a.Hostname = "" // it was that of the former processes
		if err := r.Applied.Record(c.ID, a); err != nil {
			return err
		}
	}
	if _, err := r.Store.Commit(ctx, r.report(t, failure)); err != nil {
		return err
	}
	if t.Outcome.AfterReported != nil {
		t.Outcome.AfterReported()
	}
	return r.waitEnded(ctx, c)
}

func (r *Runner) carryOut(ctx context.Context, t *Task) error {
	run := r.Kinds[t.Op.Kind]
	if run == nil {
		return fmt.Errorf("this host does not support %s operations; upgrade its agent", t.Op.Kind)
	}
	err := r.Interrupts.Run(ctx, t.Container.ID, t.Op.ID, func(ctx context.Context) error { return run(ctx, t) })
	if errors.As(err, new(interruptedError)) && errors.Is(err, ErrUnfinished) { // it has passed its commit
		return run(ctx, t)
	}
	return err
}

// report returns the command that ends a task. It uses no higher feature level than the cluster has.
func (r *Runner) report(t *Task, failure error) state.EndTask {
	o := t.Outcome
	level := r.Store.State().Level()
	end := state.EndTask{Operation: t.Op.ID, Bytes: o.Bytes, Notes: o.Notes, Result: o.Move}
	end.At = r.Store.Clock.Read().Now.UTC()
	if level >= state.PausesLevel {
		end.PauseMS = (o.Pause + time.Millisecond - 1).Milliseconds()
		end.PredictedPauseMS = o.Predicted.Milliseconds()
	}
	if failure == nil {
		return end
	}

	if !o.OtherMemory {
		end.CheckpointFailure = runtime.CheckpointFailure(failure.Error())
	}
	end.Error = runtime.Explain(failure, r.Name)
	switch {
	case errors.Is(failure, ErrProcessesEnded):
		ended := ErrProcessesEnded.Error()
		end.Error = strings.TrimSuffix(end.Error, "\n"+ended) + "; " + ended
		end.Failure = cluster.FailureProcessesEnded.At(level)
	case errors.Is(failure, ErrSavedMemory):
		end.Failure = cluster.FailureSavedMemory.At(level)
	case errors.Is(failure, errDowntime):
		end.Failure = cluster.FailureDowntime.At(level)
	case errors.Is(failure, runtime.ErrTrialFailed):
		end.Failure = cluster.FailureTrial.At(level)
	}
	return end
}

// Recover thaws a container that a failed or interrupted task left frozen. If the container is not running, it
// arranges a restart, provided that the container should run and the task may have stopped it.
func (r *Runner) Recover(ctx context.Context, c *cluster.Container, o Outcome) error {
	st, err := r.Inspector.Status(c.ID)
	if err == nil && st.Running && st.Frozen {
		spec, err := r.SpecOf(c)
		if err != nil {
			return err
		}
		return r.Checkpointer.Thaw(ctx, spec)
	}
	last := r.Applied.Get(c.ID)
	failed := last.Failed != "" && last.Current(c)
	if err != nil {
		return err
	}
	if st.Running || o.NeverStops || failed || last.BootPending { // the boot of the host decides whether it runs
		return nil
	}
	return r.Applied.Record(c.ID, applied.State{Generation: c.Generation, Epoch: c.Epoch - 1})
}

// waitEnded waits until the replica shows that the task has ended, so that it is not run again.
func (r *Runner) waitEnded(ctx context.Context, c *cluster.Container) error {
	return r.Store.WaitFor(ctx, func(s *state.State) bool {
		op := s.ActiveTask(c.ID)
		return op == nil || op.ID != c.Operation
	})
}
