// Package clones makes clones of a container on the hosts that the scheduler chooses. They all begin with one snapshot.
// If its layer is large, that becomes a template, so that the clones share its files.
//
// The one rule for callers: only the leader may call it.
package clones

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/agent/leader/containers"
	"github.com/vzcluster/vzcluster/agent/leader/placement"
	"github.com/vzcluster/vzcluster/agent/rpc"
	"github.com/vzcluster/vzcluster/agent/store"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/cluster/state"
	"github.com/vzcluster/vzcluster/scheduler"
)

// Maker makes clones. All exported fields must be set.
type Maker struct {
	*containers.Controller
	Placement *placement.Service

	late      atomic.Int32 // the jobs that have outlasted their requests
	snapshots sync.Map     // the names of the temporary snapshots of the jobs
}

// Uses reports whether a job needs the temporary snapshot of a name.
func (m *Maker) Uses(snapshot string) bool {
	_, used := m.snapshots.Load(snapshot)
	return used
}

const (
	// maxCount bounds the operations of one request, whose results the state keeps only for a while.
	maxCount = 100
	// snapshotLife is the time after which the temporary snapshot of a request is deleted in any case.
	snapshotLife = 6 * time.Hour
)

// job is one request.
type job struct {
	*Maker
	source *cluster.Container
	req    api.ClonesRequest
	begin  state.BeginClones
	copied string   // why they get no template after all, as the end of a sentence
	notes  []string // for the user
	saved  scheduler.Processes
}

// Make creates the clones of a container, and waits until they are in their desired states. After an error, the clones
// that have their disks stay, and the others are destroyed. The work continues after a timeout.
func (m *Maker) Make(
	ctx context.Context, ct string, req api.ClonesRequest,
) (_ []*cluster.Container, notes []string, _ error) {
	j, err := m.newJob(ctx, ct, req)
	if err != nil {
		return nil, nil, err
	}
	made, err := j.outlast(ctx, j.run)
	if err != nil {
		return nil, nil, err
	}
	return made, append(j.notes, j.lostAddresses(made[0])...), nil
}

func (j *job) run(ctx context.Context) ([]*cluster.Container, error) {
	needsTemplate := !j.req.Memory && j.needsTemplate(ctx)
	if needsTemplate && slices.Contains(j.source.Features, cluster.FeatureNesting) {
		return nil, api.Errorf(api.CodeRefused, "restore a backup of it into that project",
			"a clone in another project would lose the nested containers of %s", j.source.Ref())
	}
	if err := j.place(j.dryRun(needsTemplate)); err != nil { // before anything is copied
		return nil, err
	}
	if j.begin.Snapshot == "" {
		if err := j.checkProcesses(ctx); err != nil {
			return nil, err
		}
		j.begin.Snapshot = "clone-" + store.NewID()
		j.snapshots.Store(j.begin.Snapshot, true)
		defer j.dropSnapshot(ctx)
		if err := j.takeSnapshot(ctx); err != nil {
			return nil, err
		}
	}
	if err := j.checkSavedMemory(ctx); err != nil {
		return nil, err
	}
	if needsTemplate {
		if err := j.makeTemplate(ctx); err != nil {
			return nil, err
		}
	}
	var operations []*cluster.Operation
	err := j.place(func() (err error) {
		operations, err = store.CommitAs[[]*cluster.Operation](ctx, j.Store, j.begin)
		return err
	})
	if err != nil {
		j.dropTemplate(ctx)
		return nil, err
	}
	return j.await(ctx, operations)
}

func (m *Maker) newJob(ctx context.Context, ct string, req api.ClonesRequest) (*job, error) {
	c, err := m.Store.Find(ctx, ct)
	if err != nil {
		return nil, err
	}
	if c.Waiting() {
		return nil, rpc.ErrNotPlaced(c)
	}
	if m.Peers.Down(ctx, c.Host) {
		return nil, rpc.ErrHostDown(c.Host)
	}
	req.Count = cmp.Or(req.Count, 1)
	fixedAddress := !slices.Contains([]string{"", "auto", cluster.DHCP, "none"}, req.Clone.IP)
	fixedIdentity := req.Clone.ID != 0 || req.Clone.Hostname != "" || fixedAddress
	s := m.Store.State()
	switch {
	case req.Count < 1 || req.Count > maxCount:
		return nil, api.Errorf(api.CodeUsage, "for more, make a template with 'vzcluster template create'",
			"the number of clones must be between 1 and %d", maxCount)
	case req.Count > 1 && fixedIdentity:
		return nil, api.Errorf(api.CodeUsage, "", "%d clones cannot share a CTID, a hostname or an address", req.Count)
	case req.Count > 1 && slices.ContainsFunc(req.Clone.Ports, func(p cluster.PublishedPort) bool { return !p.Auto }):
		return nil, api.Errorf(api.CodeUsage, "give each a free one, as in --publish auto:22",
			"%d clones cannot share a port of the hosts", req.Count)
	case req.Host != "" && s.Host(req.Host) == nil:
		return nil, rpc.NotFound("host", req.Host, "vzcluster host ls")
	}
	if err := checkMemoryRequest(req); err != nil {
		return nil, err
	}
	req.Clone.Start = req.Clone.Start || req.Memory
	as, err := containers.CloneOf(s, c, req.Clone)
	if err != nil {
		return nil, err
	}
	if req.Project != "" {
		as.Project = cluster.StoredProject(req.Project)
	}
	if as.Project != c.Project {
		if err := leaveProject(s, c, req, &as); err != nil {
			return nil, err
		}
	}
	begin := state.BeginClones{
		Source: c.ID, Snapshot: req.Clone.Snapshot, Clone: as, IP: req.Clone.IP, At: as.Created, Memory: req.Memory,
		Restart: req.Restart,
	}
	return &job{Maker: m, source: c, req: req, begin: begin}, nil
}

// leaveProject takes from a clone what belongs to the project of its original.
func leaveProject(s *state.State, source *cluster.Container, req api.ClonesRequest, as *cluster.Container) error {
	if s.Project(as.Project) == nil {
		return cluster.ErrNoProject(as.Project)
	}
	for _, m := range req.Clone.Inherited(source) {
		if copied := m.Managed() && !m.ReadOnly; !copied {
			return api.Errorf(api.CodeConflict, "leave it out with --unbind "+m.Path,
				"a clone in another project cannot share the mount at %s with %s", m.Path, source.Ref())
		}
	}
	as.Network = ""
	as.UserData = ""
	return nil
}

// checkSameSource returns an error unless now is the container that a request was admitted to. A job can wait for
// hours. Meanwhile the container may move to another project, and a container of any project may get its CTID.
func checkSameSource(admitted, now *cluster.Container) error {
	if now == nil || !now.Created.Equal(admitted.Created) || now.Project != admitted.Project {
		return api.Errorf(api.CodeConflict, "", "%s was destroyed or moved to another project", admitted.Ref())
	}
	return nil
}

// place gives the clones their names and hosts, and calls commit.
func (j *job) place(commit func() error) error {
	s := j.Store.State()
	source := s.Container(j.source.ID)
	if err := checkSameSource(j.source, source); err != nil {
		return err
	}
	shape, pin := s.ShapeOfClone(source, j.begin.Snapshot, j.begin.Clone)
	pin = cmp.Or(j.req.Host, pin)
	return j.Placement.PlaceSeveral(shape, j.saved, pin, j.req.Count, func(all []scheduler.Decision) error {
		j.begin.Items = nil
		for i, d := range all {
			item := state.NewClone{
				Operation: store.NewID(), Name: j.req.Clone.Name, Host: d.Host,
				Why: "a clone of " + j.source.Ref() + j.copied + "; " + d.Why,
			}
			if j.req.Count > 1 && item.Name != "" {
				item.Name = fmt.Sprint(item.Name, "-", i+1)
			}
			j.begin.Items = append(j.begin.Items, item)
		}
		return commit()
	})
}

// dryRun returns a commit for place that changes nothing.
func (j *job) dryRun(needsTemplate bool) func() error {
	return func() error {
		s := j.Store.State()
		begin := j.begin
		if needsTemplate { // any one that the project may use stands in
			t := cluster.Template{
				Name: j.templateName(), Project: begin.Clone.Project, Digest: j.source.Digest, Nameless: true,
			}
			next, _, err := s.Apply(state.PutTemplate{Template: t})
			if err != nil {
				return err
			}
			s = next
			begin.Digest = t.Digest
		}
		_, _, err := s.Apply(begin)
		return err
	}
}

func (j *job) takeSnapshot(ctx context.Context) error {
	task := cluster.Task{
		Snapshot: j.begin.Snapshot, Text: "temporary, for clones", Memory: j.req.Memory,
		Bytes: j.SnapshotSize(ctx, j.source, j.req.Memory), Expires: cluster.MomentOf(time.Now().Add(snapshotLife)),
	}
	return j.QueueTask(ctx, j.source.ID, cluster.OpSnapshot, task)
}

// dropSnapshot deletes the temporary snapshot when no clone needs it any more. It goes on in the background if the
// request has ended.
func (j *job) dropSnapshot(request context.Context) {
	done := make(chan struct{})
	go func() {
		defer close(done)
		defer j.snapshots.Delete(j.begin.Snapshot)
		ctx, cancel := context.WithTimeout(context.WithoutCancel(request), snapshotLife)
		defer cancel()
		err := j.QueueTask(ctx, j.source.ID, cluster.OpDropSnapshot, cluster.Task{Snapshot: j.begin.Snapshot})
		if err != nil && !errors.Is(err, cluster.ErrNotFound) {
			j.Log.Warn("failed to delete a temporary snapshot", "container", j.source.ID, "error", err)
		}
	}()
	select {
	case <-done:
	case <-request.Done():
	}
}

func (j *job) await(ctx context.Context, operations []*cluster.Operation) (clones []*cluster.Container, err error) {
	failures := 0
	for _, op := range operations {
		failed := j.WaitForTask(ctx, op)
		var c *cluster.Container
		if failed == nil {
			c, failed = j.Wait(ctx, op.Container, containers.Reached(j.begin.Clone.Desired))
		}
		if failed != nil {
			failures++
			err = cmp.Or(err, failed)
			continue
		}
		clones = append(clones, c)
	}
	if err != nil && len(operations) > 1 {
		err = api.Errorf(api.CodeOf(err), "see 'vzcluster ls' for the others", "%d of %d clones are not ready: %s",
			failures, len(operations), api.OneLine(strings.TrimSuffix(err.Error(), "; nothing was changed")))
	}
	return clones, err
}
