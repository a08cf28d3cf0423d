package containers

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/agent/peer"
	"github.com/vzcluster/vzcluster/agent/rpc"
	"github.com/vzcluster/vzcluster/agent/store"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/cluster/operation"
	"github.com/vzcluster/vzcluster/cluster/setting"
	"github.com/vzcluster/vzcluster/cluster/state"
	"github.com/vzcluster/vzcluster/runtime/sys/wait"
)

// Snapshot creates a snapshot of a container. The default name is the current UTC time.
func (cc *Controller) Snapshot(ctx context.Context, ct string, req api.SnapshotRequest) (*cluster.Container, error) {
	c, err := cc.Store.Find(ctx, ct)
	if err != nil {
		return nil, err
	}
	if err := api.CheckMaxDowntime(req.MaxDowntimeMS, req.Memory); err != nil {
		return nil, err
	}
	if req.Name == "" {
		req.Name = time.Now().UTC().Format(cluster.SnapshotTime)
	}
	if req.Memory && c.State == cluster.Running {
		if err := cc.CheckCheckpoint(ctx, c, "snapshotted with its memory", false); err != nil {
			return nil, err
		}
	}
	task := cluster.Task{
		Snapshot: req.Name, Text: req.Text, Memory: req.Memory, Bytes: cc.SnapshotSize(ctx, c, req.Memory),
	}
	begin := NewTask(cluster.OpSnapshot, task)
	begin.Operation.MaxDowntimeMS = req.MaxDowntimeMS
	now, err := cc.runTask(ctx, c, begin, req.Wait)
	if err == nil && req.Memory {
		waitForPool(ctx, cc.Store, c.ID)
	}
	return now, err
}

// Switch restores a container to a snapshot. If the snapshot includes memory, the container resumes from it. The
// notes are for the user.
func (cc *Controller) Switch(
	ctx context.Context, ct, name string, req api.SwitchRequest,
) (_ *cluster.Container, notes []string, _ error) {
	c, err := cc.Store.Find(ctx, ct)
	if err != nil {
		return nil, nil, err
	}
	if snap := c.Snapshot(name); snap != nil && snap.Memory && !req.DiscardMemory {
		if notes, err = cc.checkRestore(ctx, c, snap.Name); err != nil {
			return nil, nil, err
		}
	}
	task := cluster.Task{Snapshot: name, DiscardMemory: req.DiscardMemory, SkipVolumes: req.SkipVolumes}
	c, err = cc.runTask(ctx, c, NewTask(cluster.OpSwitch, task), req.Wait)
	return c, notes, err
}

// DeleteSnapshot deletes a snapshot.
func (cc *Controller) DeleteSnapshot(ctx context.Context, ct, name string) (*cluster.Container, error) {
	c, err := cc.Store.Find(ctx, ct)
	if err != nil {
		return nil, err
	}
	return cc.runTask(ctx, c, NewTask(cluster.OpDropSnapshot, cluster.Task{Snapshot: name}), 0)
}

// Clone creates a copy of a container on the same host and returns the copy. It waits for other operations.
func (cc *Controller) Clone(ctx context.Context, ct string, req api.CloneRequest) (*cluster.Container, error) {
	c, err := cc.Store.Find(ctx, ct)
	if err != nil {
		return nil, err
	}
	queued, cancel := context.WithTimeout(ctx, req.Timeout())
	defer cancel()
	op, err := cc.QueueTask(queued, c, func(original *cluster.Container) (begin state.BeginTask, err error) {
		begin = NewTask(cluster.OpClone, cluster.Task{Snapshot: req.Snapshot})
		begin.IP = req.IP
		begin.Clone, err = CloneOf(cc.Store.State(), original, req)
		if err == nil && req.Expires.HasPassed(begin.Clone.Created) {
			err = api.Errorf(api.CodeTimeout, "try again", "the clone has expired before %s could be copied", c.Ref())
		}
		return begin, err
	})
	if err != nil {
		return nil, err
	}
	return cc.finishTask(ctx, c, op, req.Wait)
}

// QueueTask begins a task when no other operation locks a container, and returns it. Describe gets the container's
// record of that time.
func (cc *Controller) QueueTask(
	ctx context.Context, admitted *cluster.Container, describe func(*cluster.Container) (state.BeginTask, error),
) (*cluster.Operation, error) {
	for {
		var obstacle *cluster.Operation
		err := cc.Store.WaitFor(ctx, func(s *state.State) bool {
			obstacle = s.Obstacle(operation.Change(admitted.ID))
			return obstacle == nil
		})
		if err != nil {
			return nil, api.Errorf(api.CodeTimeout, "try again", "%s is still busy with operation %s", admitted.Ref(),
				obstacle.ID)
		}
		changed := cc.Store.Changed()
		c := cc.Store.State().Container(admitted.ID)
		if err := CheckSame(admitted, c); err != nil {
			return nil, err
		}
		begin, err := describe(c)
		if err != nil {
			return nil, err
		}
		op, err := cc.BeginTask(ctx, c, begin)
		if !errors.Is(err, cluster.ErrLocked) || !mayRetry(ctx, changed) {
			return op, err
		}
	}
}

// CheckSame returns an error unless now is the container that a request was admitted to. A request can wait for hours.
// Meanwhile the container may move to another project, and a container of any project may get its CTID.
func CheckSame(admitted, now *cluster.Container) error {
	if now == nil || !now.Created.Equal(admitted.Created) || now.Project != admitted.Project {
		return api.Errorf(api.CodeConflict, "", "%s was destroyed or moved to another project", admitted.Ref())
	}
	return nil
}

// mayRetry waits for a change of the state, and reports false if ctx ends first. It also waits a little after the
// change, because that may be the refused command of another request that waits.
func mayRetry(ctx context.Context, changed <-chan struct{}) bool {
	select {
	case <-changed:
	case <-ctx.Done():
	}
	return wait.Sleep(ctx, 100*time.Millisecond) == nil
}

// CloneOf returns the settings of a clone of c. The state adds those that belong to its files.
func CloneOf(s *state.State, c *cluster.Container, req api.CloneRequest) (cluster.Container, error) {
	mounts, err := cloneMounts(s, c, req)
	if err != nil {
		return cluster.Container{}, err
	}
	as := cluster.Container{ID: req.ID, Project: c.Project, Spec: setting.ForClone(c.Spec)}
	as.Name = req.Name
	as.Hostname = req.Hostname
	as.Labels = cluster.MergeLabels(as.Labels, req.Labels)
	as.Mounts = mounts
	as.Storage = req.Storage // if it is empty, the state puts each disk beside its original
	as.Remove = req.Remove
	as.Expires = req.Expires
	as.Ports = req.Ports
	as.Desired = cluster.WantStopped
	as.Created = time.Now().UTC()
	as.Placement = "a clone of " + c.Ref() + ", on the same host"
	for _, m := range req.Inherited(c) {
		if c.CloneCopies(m) && s.MayUse(cluster.OwnVolumesLevel) {
			as.OwnVolumes = append(as.OwnVolumes, m.Source)
		}
	}
	as.UserData = c.UserData   // cloud-init runs it only if it has not run in the original
	as.RootLogin = c.RootLogin // likewise
	if req.Start {
		as.Desired = cluster.WantRunning
	}
	return as, nil
}

// cloneMounts returns the mounts of old with the changes in req applied. The state copies the managed volumes that old
// writes to, if a mount has their source.
func cloneMounts(s *state.State, old *cluster.Container, req api.CloneRequest) ([]cluster.Mount, error) {
	for _, path := range req.MountDel {
		if !slices.ContainsFunc(slices.Concat(old.Mounts, old.MountsAt(req.Snapshot)),
			func(m cluster.Mount) bool { return m.Path == path }) {
			return nil, api.Errorf(api.CodeUsage, "'vzcluster show "+old.Key()+"' lists its mounts",
				"%s has no directory mounted on %q", old.Ref(), path)
		}
	}
	mounts := req.Inherited(old)
	for _, m := range mounts {
		if m.Managed() || m.ReadOnly {
			continue
		}
		if v := s.VolumeOf(old, m); v != nil && !v.MultiWriter {
			return nil, api.Errorf(api.CodeConflict,
				"clone it with --volume "+v.Name+":"+m.Path+
					":ro, with another volume, or without any: --unbind "+m.Path,
				"%s writes to volume %s, which allows only one writer", old.Ref(), v.Name)
		}
	}
	for _, m := range req.Mounts() {
		if m.Volume != "" {
			m.Source = "" // the clone mounts that volume itself
		}
		mounts = append(mounts, m)
	}
	return mounts, nil
}

// Reinstall resets a container's files to a template, except for the paths in req.Keep.
func (cc *Controller) Reinstall(ctx context.Context, ct string, req api.ReinstallRequest) (*cluster.Container, error) {
	c, err := cc.Store.Find(ctx, ct)
	if err != nil {
		return nil, err
	}
	if err := CheckHasFiles(cmp.Or(req.Template, c.Template)); err != nil {
		return nil, err
	}
	task := cluster.Task{Template: req.Template, Keep: req.Keep}
	if req.Template == "" {
		task.Template = c.Template
		task.Digest = c.Digest
		if newer := cc.Store.State().NewerTemplate(c); newer != nil {
			task.Digest = newer.Digest
		}
	}
	for i, p := range task.Keep {
		task.Keep[i] = strings.TrimSuffix(p, "/")
	}
	login, err := req.Login()
	if err != nil {
		return nil, err
	}
	begin := NewTask(cluster.OpReinstall, task)
	begin.RootLogin = login
	return cc.runTask(ctx, c, begin, req.Wait)
}

// CheckHasFiles refuses a template of imported containers, from which no container can be installed.
func CheckHasFiles(template string) error {
	if cluster.IsImported(template) {
		return api.Errorf(api.CodeUsage, "choose a template with --template; 'vzcluster template ls' shows them",
			"template %s has no files: it only marks a container that was imported", template)
	}
	return nil
}

// NewTask returns the command for a task with a new ID. Controller.BeginTask adds its container.
func NewTask(kind cluster.OperationKind, task cluster.Task) state.BeginTask {
	return state.BeginTask{Operation: cluster.Operation{ID: store.NewID(), Kind: kind, Task: &task}}
}

// BeginTask begins a task on a container, and does not wait for it.
func (cc *Controller) BeginTask(
	ctx context.Context, c *cluster.Container, begin state.BeginTask,
) (*cluster.Operation, error) {
	if cc.Peers.Down(ctx, c.Host) {
		return nil, errNoAnswer(c)
	}
	if err := cc.CheckGivesWay(ctx, c); err != nil {
		return nil, err
	}
	begin.Operation.Container = c.ID
	begin.Operation.Generation = c.Generation
	begin.Operation.From = c.Host
	begin.Operation.Started = time.Now().UTC()
	return store.CommitAs[*cluster.Operation](ctx, cc.Store, begin)
}

// CheckGivesWay refuses a new operation of a project's user while a drain waits for the container.
func (cc *Controller) CheckGivesWay(ctx context.Context, c *cluster.Container) error {
	waits := func(plan *cluster.Operation) bool { return PlanWaitsFor(plan, c.ID) }
	if rpc.CallerOf(ctx).Confined && slices.ContainsFunc(cc.Store.State().Operations(), waits) {
		return api.Errorf(api.CodeConflict, "try again afterwards", "%s is about to be migrated", c.Ref())
	}
	return nil
}

// runTask begins a task, and calls finishTask.
func (cc *Controller) runTask(
	ctx context.Context, c *cluster.Container, begin state.BeginTask, wait api.Duration,
) (*cluster.Container, error) {
	op, err := cc.BeginTask(ctx, c, begin)
	if err != nil {
		return nil, err
	}
	return cc.finishTask(ctx, c, op, wait)
}

// finishTask waits for the end of a task, and then until its container or clone is in its desired state.
func (cc *Controller) finishTask(
	ctx context.Context, c *cluster.Container, op *cluster.Operation, wait api.Duration,
) (*cluster.Container, error) {
	ctx, cancel := context.WithTimeout(ctx, api.TaskRequest{Wait: wait}.Timeout())
	defer cancel()
	if err := cc.AwaitTask(ctx, op); err != nil {
		if api.CodeOf(err) == api.CodeFailed && op.Kind == cluster.OpSwitch {
			cc.awaitRecovery(ctx, c)
		}
		return nil, err
	}
	now, err := cc.Wait(ctx, cmp.Or(op.Task.Clone, c.ID), func(now *cluster.Container) (bool, error) {
		if now == nil {
			return true, rpc.NotFound("container", c.Name, "vzcluster ls")
		}
		return Reached(now.Desired)(now) // the task has succeeded, even if another request stops the container
	})
	if err != nil {
		return nil, err
	}
	return now, nil
}

// awaitRecovery waits until a container that ran before a failed task runs again, or until it is clear that it does
// not.
func (cc *Controller) awaitRecovery(ctx context.Context, c *cluster.Container) {
	if c.State != cluster.Running || c.Desired != cluster.WantRunning {
		return
	}
	if cc.Peers.Call(ctx, c.Host, api.RoutePeerSync.With(c.ID), peer.SyncRequest{Epoch: c.Epoch}, nil) == nil {
		_, _ = cc.Wait(ctx, c.ID, Reached(c.Desired)) // the caller reports the error of the task
	}
}

// AwaitTask waits until a task has ended, and returns an error if it failed. It returns rpc.Accepted at once if the
// caller does not want to wait.
func (cc *Controller) AwaitTask(ctx context.Context, op *cluster.Operation) error {
	if rpc.Async(ctx) {
		return rpc.Accepted{Operation: api.NewOperation(op)}
	}
	return cc.WaitForTask(ctx, op)
}

// WaitForTask is AwaitTask for a caller that always waits.
func (cc *Controller) WaitForTask(ctx context.Context, op *cluster.Operation) error {
	id := op.Container
	if op.Task != nil && op.Task.Source != 0 { // the operation locks the clone
		id = op.Task.Source
	}
	ref := fmt.Sprintf("container %d", id)
	if c := cc.Store.State().Container(id); c != nil {
		ref = c.Ref()
	}
	ended, err := cc.Store.WaitOperation(ctx, op.ID)
	switch {
	case errors.Is(err, cluster.ErrNotFound):
		return err
	case err != nil:
		late := api.Errorf(api.CodeTimeout, "the operation continues; see 'vzcluster operation show "+op.ID+"'",
			"the %s of %s has not finished yet", op.Kind, ref)
		late.Operation = op.ID
		return late
	case ended.Status == cluster.OpFailed:
		hint := "nothing was changed"
		code := api.CodeFailed
		switch {
		case ended.FailedWith(cluster.FailureProcessesEnded):
			hint = "its files and settings were not changed"
		case ended.Refused, ended.FailedWith(cluster.FailureTrial):
			code = api.CodeRefused
		}
		return api.Errorf(code, hint, "the %s of %s failed: %s", op.Kind, ref, ended.Error)
	}
	return nil
}
