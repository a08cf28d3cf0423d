// Package tasks runs the operations that change the data of a container on its host: snapshots, clones, reinstalls
// and moves to another storage pool. The reconciler decides when they run and reports the result.
//
// The one rule for callers: after a crash, run the same operation again from the start.
package tasks

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"time"

	"github.com/vzcluster/vzcluster/agent/ownership"
	"github.com/vzcluster/vzcluster/agent/store"
	"github.com/vzcluster/vzcluster/agent/worker"
	"github.com/vzcluster/vzcluster/agent/worker/origin"
	"github.com/vzcluster/vzcluster/agent/worker/templates"
	"github.com/vzcluster/vzcluster/cluster"
)

// Runner runs tasks.
type Runner struct {
	worker.Runtime
	Store     *store.Store
	Guard     *ownership.Guard
	Templates *templates.Cache
	Spec      worker.SpecFunc
	Log       *slog.Logger
	Origin    *origin.Service
	Backups   Backups
}

// Backups runs the tasks of backups and restores; see package backup.
type Backups interface {
	RunTask(ctx context.Context, op *cluster.Operation, c *cluster.Container) (notes []string, err error)
}

// Run runs op on c. It returns the size in bytes of a new snapshot, and the longest time for which a snapshot or clone
// has frozen c or kept its writes waiting. It refuses an operation whose data is missing, and records the ownership of
// the layers that it creates. After an error other than ErrUnfinished, the container has the files that it had before.
func (tr *Runner) Run(
	ctx context.Context, op *cluster.Operation, c *cluster.Container,
) (bytes int64, pause time.Duration, err error) {
	if op.Kind != cluster.OpSwitch && op.Kind != cluster.OpReinstall {
		bytes, err = tr.runGuarded(ctx, op, c, &pause)
		return bytes, pause, err
	}
	return 0, 0, replacement{tr, op, c}.run(ctx, func() error {
		_, err := tr.runGuarded(ctx, op, c, &pause)
		return err
	})
}

// Forget deletes the record of a task's progress. Call it once the result is committed.
func (tr *Runner) Forget(id int) {
	_ = os.Remove(markerPath(tr.Snapshots, id)) // a marker that stays names an operation that never runs again
}

func (tr *Runner) runGuarded(
	ctx context.Context, op *cluster.Operation, c *cluster.Container, pause *time.Duration,
) (int64, error) {
	if err := tr.Guard.Prepare(ctx, c, requiredData(op, c)); err != nil {
		return 0, err
	}
	written := c
	if op.Kind == cluster.OpClone {
		written = tr.Store.State().Container(op.Task.Clone)
		if written == nil {
			return 0, fmt.Errorf("clone %d no longer exists", op.Task.Clone)
		}
		need := ownership.Nothing
		if len(op.Task.Copies) > 0 {
			need = ownership.Everything // its new volumes get their records
		}
		if err := tr.Guard.Prepare(ctx, written, need); err != nil {
			return 0, err
		}
	}
	bytes, err := tr.run(ctx, op, c, pause)
	if err != nil {
		return 0, err
	}
	return bytes, tr.Guard.Confirm(ctx, written)
}

// requiredData returns which data of its container a task requires. Only a reinstall gives a new layer to a container
// that has lost its own: any other task could fail and leave an empty one.
func requiredData(op *cluster.Operation, c *cluster.Container) ownership.Need {
	switch {
	case op.Kind == cluster.OpReinstall && len(op.Task.Keep) == 0:
		return ownership.Nothing
	case op.Kind == cluster.OpClone && op.Task.Source != 0:
		return ownership.Nothing
	case op.Kind == cluster.OpDropSnapshot:
		return ownership.Directory
	case op.Task.Memory, copiesVolumes(op, c):
		return ownership.Everything
	}
	return ownership.Layer
}

// copiesVolumes reports whether a task reads or replaces a current volume of its container.
func copiesVolumes(op *cluster.Operation, c *cluster.Container) bool {
	switch op.Kind {
	case cluster.OpSnapshot:
		return len(c.CopiedVolumes(op.Task.Volumes)) > 0
	case cluster.OpSwitch:
		return len(c.Snapshot(op.Task.Snapshot).RestoredVolumes(op.Task)) > 0
	}
	return op.Task.Snapshot == "" && len(op.Task.Copies) > 0
}

func (tr *Runner) run(
	ctx context.Context, op *cluster.Operation, c *cluster.Container, pause *time.Duration,
) (int64, error) {
	spec, err := tr.Spec(c)
	if err != nil {
		return 0, err
	}
	if err := tr.RootFS.UnmountOnHost(c.ID, ""); err != nil { // a user may have mounted it
		return 0, err
	}
	defer func() { // the task may have mounted the layer
		if err := tr.RootFS.Unmount(c.ID); err != nil {
			tr.Log.Warn("failed to unmount the layer of a container", "container", c.ID, "error", err)
		}
	}()
	t := &task{runner: tr, spec: spec, params: op.Task, c: c, pause: pause}
	switch op.Kind {
	case cluster.OpSnapshot:
		return t.snapshot(ctx)
	case cluster.OpDropSnapshot:
		return 0, t.deleteSnapshot(ctx)
	case cluster.OpSwitch:
		next, err := tr.Spec(c.AfterSwitch(op.Task))
		if err == nil {
			err = tr.Templates.Ensure(ctx, next.Template)
		}
		if err != nil {
			return 0, err
		}
		return 0, t.switchTo(ctx, replacement{tr, op, c}, next)
	case cluster.OpClone:
		clone, err := tr.Store.Read(ctx, op.Task.Clone)
		if err != nil {
			return 0, err
		}
		if op.Task.Memory { // its sockets get their addresses now
			if clone = tr.Store.WaitDHCP(ctx, clone); clone.AwaitsDHCP(time.Now()) {
				return 0, errors.New("the DHCP server has not given the clone an address")
			}
		}
		to, err := tr.Spec(clone)
		if err = errors.Join(err, tr.Templates.Ensure(ctx, clone.Digest)); err != nil {
			return 0, err
		}
		return 0, t.clone(ctx, to)
	case cluster.OpReinstall:
		if err := tr.Templates.Ensure(ctx, op.Task.Digest); err != nil {
			return 0, err
		}
		return 0, t.reinstall(ctx, replacement{tr, op, c})
	}
	return 0, fmt.Errorf("this host does not support %s operations; upgrade its agent", op.Kind)
}
