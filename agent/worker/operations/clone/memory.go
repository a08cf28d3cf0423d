package clone

import (
	"context"
	"errors"
	"path/filepath"

	"github.com/vzcluster/vzcluster/agent/worker"
	"github.com/vzcluster/vzcluster/agent/worker/operations"
	"github.com/vzcluster/vzcluster/runtime/sys/atomicfile"
)

// memoryClone makes a clone whose processes continue from the memory of a snapshot. They run with their ports closed
// when it succeeds, and the reconciler opens those after the task. No other process has seen their output until then,
// so a repeated task can begin again.
type memoryClone struct{ task }

func (m memoryClone) run(ctx context.Context) error {
	if err := m.discard(ctx); err != nil {
		return err
	}
	if err := m.make(ctx); err != nil {
		if left := m.discard(context.WithoutCancel(ctx)); left != nil { // the end of the task would open its ports
			return errors.Join(operations.ErrUnfinished, err, left)
		}
		return err
	}
	return nil
}

func (m memoryClone) images() string {
	return filepath.Join(m.Snapshots.SavedDir(m.to.ID), worker.SnapshotMemory+".clone")
}

func (m memoryClone) discard(ctx context.Context) error {
	if err := m.Lifecycle.Kill(ctx, m.to.ID); err != nil {
		return err
	}
	return errors.Join(m.Checkpointer.ClearImages(ctx, m.images()), m.Suspender.DropMemory(ctx, m.to.ID))
}

func (m memoryClone) make(ctx context.Context) error {
	if err := m.cloneDisks(ctx); err != nil {
		return err
	}
	root, err := m.maker.Cloner.Restore(ctx, m.to, m.images(), func() error { return m.fetchMemory(ctx) })
	if err != nil {
		return err
	}
	if err := removeMachineIdentity(root); err != nil { // only now, because the restore opens files by their names
		return err
	}
	if err := atomicfile.SyncFS(root); err != nil {
		return err
	}
	if err := m.maker.Cloner.Continue(ctx, m.to, m.images(), m.Params.Restart); err != nil {
		return err
	}
	if st, err := m.Inspector.Status(m.to.ID); err != nil || !st.Running { // its memory must not be restored again
		return errors.Join(err, errors.New("the clone has exited before its ports were opened"))
	}
	return m.Suspender.ReplaceMemory(ctx, m.to.ID, m.images())
}

func (m memoryClone) fetchMemory(ctx context.Context) error {
	source, err := m.Store.Read(ctx, m.Params.Source)
	if err != nil {
		return err
	}
	if _, err := m.Snapshots.CreateSavedDir(m.to.ID); err != nil {
		return err
	}
	return m.maker.Origin.FetchMemory(ctx, source, m.Params.Snapshot, m.images())
}
