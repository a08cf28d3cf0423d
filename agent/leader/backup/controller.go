package backup

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/agent/leader/placement"
	"github.com/vzcluster/vzcluster/agent/peer"
	"github.com/vzcluster/vzcluster/agent/rpc"
	"github.com/vzcluster/vzcluster/agent/store"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/cluster/state"
)

// Controller starts the operations that users request.
type Controller struct {
	*Catalog
	Placement    *placement.Service
	ReadManifest ManifestReader
}

// newOperation returns an operation without a date. Its caller must not take that from time.Now, because it becomes the
// date of a backup.
func newOperation(kind cluster.OperationKind, job cluster.BackupJob) cluster.Operation {
	return cluster.Operation{ID: store.NewID(), Kind: kind, Backup: &job}
}

// backupOf returns a new backup of a container, or of the cluster's state if ct is nil.
func backupOf(s *state.State, ct *cluster.Container, job cluster.BackupJob) cluster.Operation {
	op := newOperation(cluster.OpBackup, job)
	if ct != nil {
		op.Container = ct.ID
		op.From = ct.Host
		op.Generation = ct.Generation
		op.Backup.Created = s.Backups().Identity(ct)
	}
	return op
}

// backupOfMany returns a new operation with an item for each container. The cluster's state comes first, so that a
// restore of the cluster finds the containers' backups after it.
func backupOfMany(
	s *state.State, containers []*cluster.Container, state bool, job cluster.BackupJob,
) cluster.Operation {
	if state {
		job.Items = []cluster.BackupItem{{}}
	}
	for _, ct := range containers {
		item := cluster.BackupItem{Name: ct.Key(), Container: ct.ID, Created: s.Backups().Identity(ct)}
		job.Items = append(job.Items, item)
	}
	return newOperation(cluster.OpBackupMany, job)
}

func (c *Controller) begin(ctx context.Context, op cluster.Operation) (*cluster.Operation, error) {
	op.Started = c.Store.Date()
	return store.CommitAs[*cluster.Operation](ctx, c.Store, state.BeginBackup{Operation: op})
}

// Create starts the backups of a request.
func (c *Controller) Create(ctx context.Context, req api.BackupRequest) (*cluster.Operation, error) {
	s := c.Store.State()
	caller := rpc.CallerOf(ctx)
	selects := len(req.Labels) > 0 || req.All
	switch {
	case len(req.Containers) > 0 && selects, len(req.Labels) > 0 && req.All:
		return nil, api.Errorf(api.CodeUsage, "give only one of them", "cannot combine container names, labels and all")
	case len(req.Containers) == 0 && !selects && !req.Cluster:
		return nil, api.Errorf(api.CodeUsage, "give containers, labels, all or cluster",
			"the request selects nothing to back up")
	}
	t, err := s.Backups().ChooseTarget(req.Target)
	if err != nil {
		return nil, err
	}
	var containers []*cluster.Container
	for _, ref := range req.Containers {
		ct, err := c.Store.Find(ctx, ref)
		if err != nil {
			return nil, err
		}
		if !slices.ContainsFunc(containers, func(o *cluster.Container) bool { return o.ID == ct.ID }) {
			containers = append(containers, ct)
		}
	}
	allProjects := req.All && caller.Project == ""
	state := req.Cluster || allProjects
	if selects {
		containers = s.Select(cluster.Selector{Project: caller.Project, Labels: req.Labels})
		stateSuffices := state && req.All
		if len(containers) == 0 && !stateSuffices {
			return nil, api.Errorf(api.CodeNotFound, "see 'vzcluster ls'", "no containers match the selection")
		}
	}
	if err := c.checkAllowance(ctx, t, len(containers)); err != nil {
		return nil, err
	}
	job := cluster.BackupJob{Target: t.Name, Project: caller.Project}
	if state {
		job.Project = ""
	}
	switch {
	case len(req.Containers) == 1 && !state:
		return c.backUp(ctx, containers[0], job)
	case len(containers) == 0 && !selects:
		return c.begin(ctx, backupOf(s, nil, job))
	}
	return c.begin(ctx, backupOfMany(s, containers, state, job))
}

func (c *Controller) backUp(
	ctx context.Context, ct *cluster.Container, job cluster.BackupJob,
) (*cluster.Operation, error) {
	switch {
	case ct.Waiting():
		return nil, api.Errorf(api.CodeConflict, "", "%s is waiting for capacity, so it has no files to back up",
			ct.Ref())
	case c.Peers.Down(ctx, ct.Host):
		return nil, errors.New(hostDown(ct))
	}
	return c.begin(ctx, backupOf(c.Store.State(), ct, job))
}

func hostDown(ct *cluster.Container) string {
	return fmt.Sprintf("%s, the host of %s, is down; try again when it is back", ct.Host, ct.Ref())
}

func hostLost(op *cluster.Operation) string {
	return "host " + op.From + " went down or left the cluster; try again"
}

// Remove starts to delete backups.
func (c *Controller) Remove(ctx context.Context, req api.BackupRemoveRequest) (*cluster.Operation, error) {
	if len(req.IDs) == 0 {
		return nil, api.Errorf(api.CodeUsage, "see 'vzcluster backup ls'", "no backup given")
	}
	found, err := c.Find(ctx, req.Target, req.IDs...)
	if err != nil {
		return nil, err
	}
	job := cluster.BackupJob{Target: found[0].Target.Name, Project: rpc.CallerOf(ctx).Project}
	for _, e := range found {
		if e.Target.Name != job.Target {
			return nil, api.Errorf(api.CodeUsage, "delete those of each target separately",
				"the backups are in the targets %s and %s", job.Target, e.Target.Name)
		}
		if !slices.Contains(job.Remove, e.ID) {
			job.Remove = append(job.Remove, e.ID)
		}
	}
	return c.begin(ctx, newOperation(cluster.OpPrune, job))
}

// Verify starts a check of a repository.
func (c *Controller) Verify(ctx context.Context, req api.BackupVerifyRequest) (*cluster.Operation, error) {
	return c.begin(ctx, newOperation(cluster.OpVerify, cluster.BackupJob{Target: req.Target, ReadData: req.ReadData}))
}

// Stop ends an operation on backups with an error. A restore cannot be stopped once the original is in the trash.
func (c *Controller) Stop(ctx context.Context, id string) (*cluster.Operation, error) {
	op, err := c.end(ctx, state.EndBackup{Operation: id, Error: "a user stopped it"})
	if err == nil && !op.Final() {
		return nil, api.Errorf(api.CodeConflict, "wait until it has finished",
			"the restore %s has already replaced the original and can no longer be stopped", id)
	}
	return op, err
}

func (c *Controller) end(ctx context.Context, end state.EndBackup) (*cluster.Operation, error) {
	end.At = c.Store.Date()
	return store.CommitAs[*cluster.Operation](ctx, c.Store, end)
}

// abort ends an operation whose file transfer has failed, and returns the error to report. The host's own explanation
// is preferred, if it comes soon.
func (c *Controller) abort(ctx context.Context, op *cluster.Operation, cause error) error {
	if ctx.Err() == nil {
		waiting, cancel := context.WithTimeout(ctx, peer.QueryTimeout)
		_, _ = c.Store.WaitOperation(waiting, op.ID)
		cancel()
	}
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), rpc.DefaultWait)
	defer cancel()
	message := "the transfer of the file failed: " + cause.Error()
	if !c.Peers.Reachable(ctx, op.From) {
		message = hostLost(op)
	}
	if ended, err := c.end(ctx, state.EndBackup{Operation: op.ID, Error: message}); err == nil && ended.Error != "" {
		message = ended.Error
	}
	return errors.New(message)
}

// Export writes a backup file of a container to w. Unlike the other methods, it returns when the operation has ended.
func (c *Controller) Export(ctx context.Context, ref string, w io.Writer) error {
	ct, err := c.Store.Find(ctx, ref)
	if err != nil {
		return err
	}
	op, err := c.backUp(ctx, ct, cluster.BackupJob{})
	if err != nil {
		return err
	}
	transfer, cancel := c.untilFailed(ctx, op.ID)
	defer cancel()
	res, err := c.Peers.Do(transfer, op.From, api.RoutePeerBackupExport.With(op.ID), nil, nil)
	if err != nil {
		return c.abort(ctx, op, err)
	}
	defer res.Body.Close()
	if _, err := io.Copy(w, res.Body); err != nil {
		return c.abort(ctx, op, err)
	}
	ended, err := c.Store.WaitOperation(ctx, op.ID)
	if err == nil && ended.Error != "" {
		err = errors.New(ended.Error)
	}
	return err
}

// untilFailed returns a context that is canceled when an operation has failed.
func (c *Controller) untilFailed(ctx context.Context, id string) (context.Context, context.CancelFunc) {
	ctx, cancel := context.WithCancel(ctx)
	go func() {
		if op, _ := c.Store.WaitOperation(ctx, id); op == nil || op.Status != cluster.OpDone {
			cancel()
		}
	}()
	return ctx, cancel
}

// Progress returns the progress of an operation on backups, or nil. For many containers, it has the current stage of
// each that is running.
func (c *Controller) Progress(ctx context.Context, op *cluster.Operation) *cluster.Progress {
	stage := func(name string) *cluster.Progress { return &cluster.Progress{Stages: []cluster.Stage{{Name: name}}} }
	s := c.Store.State()
	switch {
	case op.Final():
		return nil
	case op.HasItems():
		var all cluster.Progress
		for _, item := range op.Backup.Items {
			if child := s.Operation(item.Operation); child != nil && item.Name != "" {
				if p := c.Progress(ctx, child); p != nil {
					last := p.Stages[len(p.Stages)-1]
					last.Name = item.Name + ": " + last.Name
					all.Stages = append(all.Stages, last)
				}
			}
		}
		if all.Stages == nil {
			return nil
		}
		return &all
	case op.Status == cluster.OpCommitted:
		return stage("waiting for the replaced container to stop")
	case !s.Backups().HasTurn(op):
		return stage("waiting for other operations on the target")
	case op.From == "":
		return stage(map[cluster.OperationKind]string{
			cluster.OpBackup: "storing the cluster's state", cluster.OpPrune: "deleting unused data",
			cluster.OpVerify: "checking the repository",
		}[op.Kind])
	case !c.Peers.Alive(op.From):
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, peer.QueryTimeout)
	defer cancel()
	var p cluster.Progress
	if c.Peers.Call(ctx, op.From, api.RoutePeerBackupProgress.With(op.ID), nil, &p) != nil || len(p.Stages) == 0 {
		return nil
	}
	return &p
}
