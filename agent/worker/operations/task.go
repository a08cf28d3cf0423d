// Package operations runs the tasks of this host: the operations that a container's host carries out alone. It starts
// and interrupts them, and commits their results. Each package below it implements some kinds as a Func.
//
// The one rule for callers: after a crash, a task runs again from the start, so its Func must allow that.
package operations

import (
	"context"
	"errors"
	"log/slog"
	"time"

	"github.com/vzcluster/vzcluster/agent/ownership"
	"github.com/vzcluster/vzcluster/agent/store"
	"github.com/vzcluster/vzcluster/agent/worker"
	"github.com/vzcluster/vzcluster/agent/worker/templates"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/runtime"
)

// ErrUnfinished marks an error after which a task has neither succeeded nor failed. The caller must run it again.
var ErrUnfinished = errors.New("the task is unfinished")

// ErrProcessesEnded marks the failure of a task that has kept the files of a container, but not its processes.
var ErrProcessesEnded = errors.New("its processes have ended, so it boots again")

// ErrSavedMemory is the failure of a task that needs running processes, and has found them saved.
var ErrSavedMemory = errors.New("its saved memory depends on its mounts; start it, and try again")

// Host is what every task may use. All fields must be set.
type Host struct {
	Name      string
	Store     *store.Store
	Guard     *ownership.Guard
	Templates *templates.Cache
	SpecOf    worker.SpecFunc
	Log       *slog.Logger

	Lifecycle    worker.Lifecycle
	Inspector    worker.Inspector
	Suspender    worker.Suspender
	Checkpointer worker.Checkpointer
	RootFS       worker.RootFS
	Snapshots    worker.Snapshots
	Disks        worker.Disks
	DiskStats    worker.DiskStats
	Layers       runtime.Layers
	Images       runtime.Storage
}

// Func carries out the tasks of one kind. After an error other than ErrUnfinished, the container must have the files
// that it had before. The Runner then thaws, resumes or boots it.
type Func func(ctx context.Context, t *Task) error

// Task is one run of an operation.
type Task struct {
	*Host
	Op        *cluster.Operation
	Params    *cluster.Task      // those of Op
	Container *cluster.Container // as the leader had it at the start
	Spec      runtime.Spec       // of Container; WithData sets it
	Outcome   Outcome
}

// Outcome is what a Func has to tell beside its error.
type Outcome struct {
	Bytes     int64         // of a new snapshot
	Pause     time.Duration // the longest time for which the container was frozen, or its writes waited
	Predicted time.Duration // the freeze that was expected for saving the memory
	Notes     []string      // for the user
	Move      *cluster.MoveResult

	MayBeDown     bool   // also after a success, the container may need a start
	NeverStops    bool   // a container that is down after a failure has exited by itself
	OtherMemory   bool   // the task may restore other processes than those that the container had
	AfterReported func() // runs once the result is committed; it may be nil
}

// WithData calls do if the host has the data that the task needs. It ends the mounts on the host before and after, and
// records the ownership of the disks that do has created.
func (t *Task) WithData(ctx context.Context, need ownership.Need, do func() error) (err error) {
	c := t.Container
	if err := t.Guard.Prepare(ctx, c, need); err != nil {
		return err
	}
	if t.Spec, err = t.SpecOf(c); err != nil {
		return err
	}
	if err := t.RootFS.UnmountOnHost(c.ID, ""); err != nil { // a user may have mounted it
		return err
	}
	err = do()
	if err := t.RootFS.Unmount(c.ID); err != nil {
		t.Log.Warn("failed to unmount the layer of a container", "container", c.ID, "error", err)
	}
	if err != nil {
		return err
	}
	return t.Guard.Confirm(ctx, c)
}

// SnapshotDir returns the directory of the snapshot that the task names.
func (t *Task) SnapshotDir() string {
	return worker.SnapshotDir(t.Snapshots, t.Container.ID, t.Params.Snapshot)
}
