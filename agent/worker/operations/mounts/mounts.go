// Package mounts has the tasks that give volumes and host directories to a running container, and take them away.
//
// The one rule for callers: the container's record must have the mounts during the whole task; see state.BeginMount.
package mounts

import (
	"context"
	"errors"

	"github.com/vzcluster/vzcluster/agent/ownership"
	"github.com/vzcluster/vzcluster/agent/worker"
	"github.com/vzcluster/vzcluster/agent/worker/operations"
	"github.com/vzcluster/vzcluster/runtime"
)

// Changer changes the mounts of this host's containers.
type Changer struct{ Mounter worker.Mounter }

// Mount is the operations.Func of cluster.OpMount.
func (c Changer) Mount(ctx context.Context, t *operations.Task) error {
	err := ifRunning(ctx, t, func(spec runtime.Spec) error { return c.attach(ctx, t, spec) })
	if err == nil {
		return nil
	}
	spec, _ := t.SpecOf(t.Container) // it has the mounts even after an error
	attached, unknown := c.Mounter.Attached(spec, t.Params.Paths)
	wasComplete := attached == len(t.Params.Paths) && !errors.Is(err, runtime.ErrStillMounted)
	if wasComplete {
		return nil
	}
	mayHaveAny := attached > 0 || unknown != nil || errors.Is(err, runtime.ErrStillMounted)
	if mayHaveAny { // a failure would free the volumes for others
		return errors.Join(operations.ErrUnfinished, err)
	}
	return err
}

func (c Changer) attach(ctx context.Context, t *operations.Task, spec runtime.Spec) error {
	attached, err := c.Mounter.Attached(spec, t.Params.Paths) // by an earlier try; only Attach can undo that
	switch {
	case err != nil:
		return errors.Join(runtime.ErrStillMounted, err)
	case attached == 0:
		if err := t.Guard.Prepare(ctx, t.Container, ownership.Everything); err != nil {
			return err
		}
	}
	spec.Mounted = func(ctx context.Context, _ string) error { return t.Guard.Confirm(ctx, t.Container) }
	t.Outcome.Pause, err = c.Mounter.Attach(ctx, spec, t.Params.Paths)
	return err
}

// Unmount is the operations.Func of cluster.OpUnmount.
func (c Changer) Unmount(ctx context.Context, t *operations.Task) error {
	return ifRunning(ctx, t, func(spec runtime.Spec) (err error) {
		if err := t.Guard.Prepare(ctx, t.Container, ownership.Everything); err != nil {
			return err
		}
		t.Outcome.Pause, err = c.Mounter.Detach(ctx, spec, t.Params.Paths)
		return err
	})
}

// ifRunning calls change if the container has processes. Otherwise its next boot applies its record.
func ifRunning(ctx context.Context, t *operations.Task, change func(runtime.Spec) error) error {
	id := t.Container.ID
	t.Outcome.NeverStops = true
	saved, err := t.Suspender.Suspension(id)
	if err != nil {
		return err
	}
	if saved != "" {
		return operations.ErrSavedMemory
	}
	st, err := t.Inspector.Status(id)
	if err != nil {
		return err
	}
	if !st.Running {
		return t.RootFS.Unmount(id)
	}

	spec, err := t.SpecOf(t.Container)
	if err != nil {
		return err
	}
	return change(spec)
}
