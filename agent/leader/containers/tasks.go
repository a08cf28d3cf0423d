package containers

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/agent/peer"
	"github.com/vzcluster/vzcluster/agent/rpc"
	"github.com/vzcluster/vzcluster/agent/store"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/cluster/state"
	"github.com/vzcluster/vzcluster/runtime/sys/wait"
)

// Snapshot creates a snapshot of a container. The default name is the current UTC time.
func (cc *Controller) Snapshot(ctx context.Context, ct string, req api.SnapshotRequest) (*cluster.Container, error) {
	c, err := cc.Store.Find(ctx, ct)
	if err != nil {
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
	now, err := cc.runTask(ctx, c, cluster.OpSnapshot, task, state.BeginTask{}, req.Wait)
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
	c, err = cc.runTask(ctx, c, cluster.OpSwitch, task, state.BeginTask{}, req.Wait)
	return c, notes, err
}

// DeleteSnapshot deletes a snapshot.
func (cc *Controller) DeleteSnapshot(ctx context.Context, ct, name string) (*cluster.Container, error) {
	c, err := cc.Store.Find(ctx, ct)
	if err != nil {
		return nil, err
	}
	return cc.runTask(ctx, c, cluster.OpDropSnapshot, cluster.Task{Snapshot: name}, state.BeginTask{}, 0)
}

// Clone creates a copy of a container on the same host and returns the copy. It waits for other operations.
func (cc *Controller) Clone(ctx context.Context, ct string, req api.CloneRequest) (*cluster.Container, error) {
	c, err := cc.Store.Find(ctx, ct)
	if err != nil {
		return nil, err
	}
	queued, cancel := context.WithTimeout(ctx, req.Timeout())
	defer cancel()
	for {
		changed := cc.Store.Changed()
		as, err := CloneOf(cc.Store.State(), c, req)
		if err != nil {
			return nil, err
		}
		clone, err := cc.runTask(ctx, c, cluster.OpClone, cluster.Task{Snapshot: req.Snapshot},
			state.BeginTask{Clone: as, IP: req.IP}, req.Wait)
		if !errors.Is(err, cluster.ErrLocked) || !mayRetry(queued, changed) {
			return clone, err
		}
		if c, err = cc.waitUnlocked(queued, c.ID); err != nil {
			return nil, err
		}
	}
}

// waitUnlocked returns a container when it has no operation.
func (cc *Controller) waitUnlocked(ctx context.Context, id int) (c *cluster.Container, _ error) {
	err := cc.Store.WaitFor(ctx, func(s *state.State) bool {
		c = s.Container(id)
		return c == nil || c.Operation == ""
	})
	switch {
	case c == nil:
		return nil, cluster.Refuse(cluster.ErrNotFound, "container %d no longer exists", id)
	case err != nil:
		return nil, api.Errorf(api.CodeTimeout, "try again", "%s is still busy with operation %s", c.Ref(), c.Operation)
	}
	return c, nil
}

// QueueTask runs a task when the other operations of a container have ended, and waits for its end.
func (cc *Controller) QueueTask(ctx context.Context, id int, kind cluster.OperationKind, task cluster.Task) error {
	for {
		changed := cc.Store.Changed()
		c, err := cc.waitUnlocked(ctx, id)
		if err != nil {
			return err
		}
		op, err := cc.beginTask(ctx, c, kind, task, state.BeginTask{})
		if err == nil {
			return cc.WaitForTask(ctx, op)
		}
		if !errors.Is(err, cluster.ErrLocked) || !mayRetry(ctx, changed) {
			return err
		}
	}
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
	as := cluster.Container{
		ID: req.ID, Project: c.Project, Spec: cluster.Spec{
			Name: req.Name, Hostname: req.Hostname, Limits: c.Limits, Rules: c.Rules, Mounts: mounts,
			Features: c.Features, Network: c.Network, NameServers: c.NameServers, SearchDomains: c.SearchDomains,
			Labels: map[string]string{}, Text: c.Text,
			Application: c.Application, SleepSettings: c.SleepSettings, Firewall: c.Firewall, Storage: req.Storage,
			Remove: req.Remove, Expires: req.Expires, Ports: req.Ports,
		}, Status: cluster.Status{
			Desired: cluster.WantStopped, Created: time.Now().UTC(),
			Placement: "a clone of " + c.Ref() + ", on the same host",
		},
	}
	as.UserData = c.UserData   // cloud-init runs it only if it has not run in the original
	as.RootLogin = c.RootLogin // likewise
	maps.Copy(as.Labels, c.Labels)
	maps.Copy(as.Labels, req.Labels)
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
	for i, p := range task.Keep {
		task.Keep[i] = strings.TrimSuffix(p, "/")
	}
	login, err := req.Login()
	if err != nil {
		return nil, err
	}
	return cc.runTask(ctx, c, cluster.OpReinstall, task, state.BeginTask{RootLogin: login}, req.Wait)
}

// CheckHasFiles refuses a template of imported containers, from which no container can be installed.
func CheckHasFiles(template string) error {
	if cluster.IsImported(template) {
		return api.Errorf(api.CodeUsage, "choose a template with --template; 'vzcluster template ls' shows them",
			"template %s has no files: it only marks a container that was imported", template)
	}
	return nil
}

func (cc *Controller) beginTask(
	ctx context.Context, c *cluster.Container, kind cluster.OperationKind, task cluster.Task, begin state.BeginTask,
) (*cluster.Operation, error) {
	if cc.Peers.Down(ctx, c.Host) {
		return nil, api.Errorf(api.CodeConflict, "try again when "+c.Host+" is back", "%s, the host of %s, is down",
			c.Host, c.Ref())
	}
	waits := func(plan *cluster.Operation) bool { return PlanWaitsFor(plan, c.ID) }
	if rpc.CallerOf(ctx).Confined && slices.ContainsFunc(cc.Store.State().Operations(), waits) {
		return nil, api.Errorf(api.CodeConflict, "try again afterwards", "%s is about to be migrated", c.Ref())
	}
	begin.Operation = cluster.Operation{
		ID: store.NewID(), Kind: kind, Container: c.ID, Generation: c.Generation, From: c.Host, Task: &task,
		Started: time.Now().UTC(),
	}
	return store.CommitAs[*cluster.Operation](ctx, cc.Store, begin)
}

// runTask starts a task, waits for it to finish, and then waits until the container is in its desired state.
func (cc *Controller) runTask(
	ctx context.Context, c *cluster.Container, kind cluster.OperationKind, task cluster.Task, begin state.BeginTask,
	wait api.Duration,
) (*cluster.Container, error) {
	op, err := cc.beginTask(ctx, c, kind, task, begin)
	if err != nil {
		return nil, err
	}
	ctx, cancel := context.WithTimeout(ctx, api.TaskRequest{Wait: wait}.Timeout())
	defer cancel()
	if err := cc.AwaitTask(ctx, op); err != nil {
		if api.CodeOf(err) == api.CodeFailed && kind == cluster.OpSwitch {
			cc.awaitRecovery(ctx, c)
		}
		return nil, err
	}
	id := c.ID
	if kind == cluster.OpClone {
		id = op.Task.Clone
	}
	now := cc.Store.State().Container(id)
	if now == nil {
		return nil, rpc.NotFound("container", c.Name, "vzcluster ls")
	}
	if now, err = cc.Wait(ctx, id, Reached(now.Desired)); err != nil {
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
		if strings.HasSuffix(ended.Error, cluster.ProcessesEnded) {
			hint = "its files and settings were not changed"
		}
		return api.Errorf(codeOfFailure(ended.Error), hint, "the %s of %s failed: %s", op.Kind, ref, ended.Error)
	}
	return nil
}
