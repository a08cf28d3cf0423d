package tasks

import (
	"context"
	"errors"
	"path/filepath"

	"github.com/vzcluster/vzcluster/agent/worker"
	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/sys/atomicfile"
)

// memoryClone makes a clone whose processes continue from the memory of a snapshot. They run with their ports closed
// when it succeeds, and the reconciler opens those after the task. No other process has seen their output until then,
// so a repeated task can begin again.
type memoryClone struct {
	task *task
	spec runtime.Spec
}

func (m memoryClone) run(ctx context.Context) error {
	if err := m.discard(ctx); err != nil {
		return err
	}
	if err := m.make(ctx); err != nil {
		if left := m.discard(context.WithoutCancel(ctx)); left != nil { // the end of the task would open its ports
			return errors.Join(ErrUnfinished, err, left)
		}
		return err
	}
	return nil
}

func (m memoryClone) images() string {
	return filepath.Join(m.task.runner.Snapshots.SavedDir(m.spec.ID), worker.SnapshotMemory+".clone")
}

func (m memoryClone) discard(ctx context.Context) error {
	tr := m.task.runner
	if err := tr.Lifecycle.Kill(ctx, m.spec.ID); err != nil {
		return err
	}
	return errors.Join(tr.Checkpointer.ClearImages(ctx, m.images()), tr.Suspender.DropMemory(ctx, m.spec.ID))
}

func (m memoryClone) make(ctx context.Context) error {
	tr := m.task.runner
	if err := m.task.cloneDisks(ctx, m.spec); err != nil {
		return err
	}
	root, err := tr.Cloner.Restore(ctx, m.spec, m.images(), func() error { return m.fetchMemory(ctx) })
	if err != nil {
		return err
	}
	if err := removeMachineIdentity(root); err != nil { // only now, because the restore opens files by their names
		return err
	}
	if err := atomicfile.SyncFS(root); err != nil {
		return err
	}
	if err := tr.Cloner.Continue(ctx, m.spec, m.images(), m.task.params.Restart); err != nil {
		return err
	}
	if st, err := tr.Inspector.Status(m.spec.ID); err != nil || !st.Running { // its memory must not be restored again
		return errors.Join(err, errors.New("the clone has exited before its ports were opened"))
	}
	return tr.Suspender.ReplaceMemory(ctx, m.spec.ID, m.images())
}

func (m memoryClone) fetchMemory(ctx context.Context) error {
	tr := m.task.runner
	source, err := tr.Store.Read(ctx, m.task.params.Source)
	if err != nil {
		return err
	}
	if _, err := tr.Snapshots.CreateSavedDir(m.spec.ID); err != nil {
		return err
	}
	return tr.Origin.FetchMemory(ctx, source, m.task.params.Snapshot, m.images())
}
