// Package clones makes clones of a container on the hosts that the scheduler chooses. They all begin with one snapshot.
// If its layer is large, that becomes a template, so that the clones share its files. A request is an operation of kind
// OpClones, so it survives its client and its leader.
//
// The one rule for callers: only the leader may call it.
package clones

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/agent/leader/containers"
	"github.com/vzcluster/vzcluster/agent/leader/placement"
	"github.com/vzcluster/vzcluster/agent/rpc"
	"github.com/vzcluster/vzcluster/agent/store"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/cluster/operation"
	"github.com/vzcluster/vzcluster/cluster/state"
	"github.com/vzcluster/vzcluster/scheduler"
)

// Maker admits requests for clones, and waits for their results. Duty carries them out. All fields must be set.
type Maker struct {
	*containers.Controller
	Placement *placement.Service
}

// maxCount bounds the operations of one request.
const maxCount = 100

// job is an operation of kind OpClones, as one leader works on it.
type job struct {
	*Maker
	state.CloneJob
	source *cluster.Container // as this leader found it first
	begin  state.BeginClones
	copied string // why they get no template after all, as the end of a sentence
	saved  scheduler.Processes

	maxDowntimeMS int64
}

func newJob(m *Maker, op *cluster.Operation, stored state.CloneJob, source *cluster.Container) *job {
	begin := state.BeginClones{
		Parent: op.ID, Source: op.Container, Snapshot: op.Task.Snapshot, Memory: op.Task.Memory,
		Restart: op.Task.Restart, Clone: stored.Clone, IP: stored.IP, At: stored.Clone.Created,
		VolumesFrom: op.Task.VolumesFrom,
	}
	return &job{Maker: m, CloneJob: stored, source: source, begin: begin, maxDowntimeMS: op.MaxDowntimeMS}
}

// Make creates the clones of a container, and returns like Await. After an error, the clones that have their disks
// stay, and the others are destroyed. The work continues after a timeout.
func (m *Maker) Make(
	ctx context.Context, ct string, req api.ClonesRequest,
) (_ []*cluster.Container, notes []string, _ error) {
	j, err := m.admit(ctx, ct, req)
	if err != nil {
		return nil, nil, err
	}
	if err := j.check(ctx); err != nil {
		return nil, nil, err
	}
	source := j.source
	task := &cluster.Task{Snapshot: j.begin.Snapshot, Memory: req.Memory, Restart: req.Restart}
	op := cluster.Operation{
		ID: store.NewID(), Kind: cluster.OpClones, Container: source.ID, Generation: source.Generation,
		From: source.Host, Task: task, Started: j.Clone.Created,
	}
	op.MaxDowntimeMS = req.MaxDowntimeMS
	if j.TakesSnapshot {
		task.Snapshot = temporarySnapshot(op.ID)
	} else if j.lacksVolumes() {
		task.VolumesFrom = temporarySnapshot(op.ID)
	}
	if _, err := m.Store.Commit(ctx, state.BeginCloneJob{Operation: op, Job: j.CloneJob}); err != nil {
		return nil, nil, err
	}
	ctx, cancel := context.WithTimeout(ctx, req.Clone.Timeout())
	defer cancel()
	return m.Await(ctx, op.ID)
}

// temporarySnapshot returns the name of the snapshot that a job takes, if it needs one.
func temporarySnapshot(job string) string { return "clone-" + job }

// lacksVolumes reports whether the clones get copies of volumes that their snapshot does not hold.
func (j *job) lacksVolumes() bool {
	snap := j.source.Snapshot(j.begin.Snapshot)
	return snap != nil && slices.ContainsFunc(j.Clone.OwnVolumes, func(v string) bool { return !snap.HasVolume(v) })
}

// check refuses what would fail later, before anything is copied. It decides whether to try a template.
func (j *job) check(ctx context.Context) error {
	j.TriesTemplate = !j.begin.Memory && j.needsTemplate(ctx)
	if j.TriesTemplate && slices.Contains(j.source.Features, cluster.FeatureNesting) {
		return api.Errorf(api.CodeRefused, "restore a backup of it into that project",
			"a clone in another project would lose the nested containers of %s", j.source.Ref())
	}
	if err := j.place(j.dryRun); err != nil {
		return err
	}
	if err := j.CheckGivesWay(ctx, j.source); err != nil {
		return err
	}
	return j.checkProcesses(ctx)
}

// Await waits for the end of an operation of kind OpClones, and until its clones are in their desired states. It
// returns them, with notes for the user.
func (m *Maker) Await(ctx context.Context, id string) (made []*cluster.Container, notes []string, _ error) {
	op, err := m.Store.WaitOperation(ctx, id)
	stored := m.Store.State().CloneJob(id)
	if stored == nil {
		return nil, nil, state.ErrNoOperation(id)
	}
	if err != nil {
		late := api.Errorf(api.CodeTimeout, "the operation continues; see 'vzcluster operation show "+id+"'",
			"the clones of container %d are not ready yet", op.Container)
		late.Operation = id
		return nil, nil, late
	}
	defer m.awaitDeletion(ctx, op)
	if op.Status != cluster.OpDone {
		code := cmp.Or(api.Code(stored.Code), api.CodeFailed)
		return nil, nil, api.Errorf(code, stored.Hint, "%s", op.Error)
	}

	var failures []error
	for _, clone := range stored.Made {
		c, err := m.Wait(ctx, clone, containers.Reached(stored.Clone.Desired))
		if err == nil {
			requested := stored.Clone
			requested.ID = clone
			err = containers.CheckSame(&requested, c) // a repeated request may come much later
		}
		if err != nil {
			failures = append(failures, err)
		}
		made = append(made, c)
	}
	if err := summarize(failures, len(made)); err != nil {
		return nil, nil, err
	}
	source := m.Store.State().Container(op.Container)
	notes = slices.Concat(stored.Notes, lostAddresses(op, source, made[0]))
	if step := m.Store.State().Operation(snapshotStep(id)); step != nil && step.PauseMS > 0 {
		notes = append(notes, step.PauseNote())
	}
	return made, notes, nil
}

// snapshotStep returns the ID of the operation that takes the temporary snapshot of a job.
func snapshotStep(job string) string { return job + "-snapshot" }

// deletionWait is how long a request waits for the deletion of its temporary snapshot.
const deletionWait = 30 * time.Second

// awaitDeletion lets the user's next command find the original unlocked, and without the temporary snapshot.
func (m *Maker) awaitDeletion(ctx context.Context, op *cluster.Operation) {
	ctx, cancel := context.WithTimeout(ctx, deletionWait)
	defer cancel()
	_, _ = m.Wait(ctx, op.Container, func(c *cluster.Container) (bool, error) {
		if c == nil || c.Snapshot(temporarySnapshot(op.ID)) == nil {
			return true, nil
		}
		other := m.Store.State().Obstacle(operation.Change(c.ID))
		return other != nil && other.Kind != cluster.OpDropSnapshot, nil
	})
}

// admit checks a request, and returns its job, which has no operation yet.
func (m *Maker) admit(ctx context.Context, ct string, req api.ClonesRequest) (*job, error) {
	c, err := m.Store.Find(ctx, ct)
	if err != nil {
		return nil, err
	}
	if c.Waiting() {
		return nil, rpc.ErrNotPlaced(c)
	}
	if m.Peers.Down(ctx, c.Host) {
		return nil, rpc.ErrNeedsHost(c.Host)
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
	task := &cluster.Task{Snapshot: req.Clone.Snapshot, Memory: req.Memory, Restart: req.Restart}
	stored := state.CloneJob{
		Clone: as, IP: req.Clone.IP, Count: req.Count, Host: req.Host, TakesSnapshot: task.Snapshot == "",
	}
	return newJob(m, &cluster.Operation{Container: c.ID, Task: task}, stored, c), nil
}

// leaveProject takes from a clone what belongs to the project of its original.
func leaveProject(s *state.State, source *cluster.Container, req api.ClonesRequest, as *cluster.Container) error {
	if s.Project(as.Project) == nil {
		return cluster.ErrNoProject(as.Project)
	}
	for _, m := range req.Clone.Inherited(source) {
		isWritten := m.Managed() && !m.ReadOnly
		if !isWritten && !slices.Contains(as.OwnVolumes, m.Source) {
			return api.Errorf(api.CodeConflict, "leave it out with --unbind "+m.Path,
				"a clone in another project cannot share the mount at %s with %s", m.Path, source.Ref())
		}
	}
	as.Network = ""
	as.NICs = nil
	as.UserData = ""
	return nil
}

// place gives the clones their names and hosts, and calls commit.
func (j *job) place(commit func() error) error {
	s := j.Store.State()
	source := s.Container(j.source.ID)
	if err := containers.CheckSame(j.source, source); err != nil {
		return err
	}
	shape, pin := s.ShapeOfClone(source, j.begin.Snapshot, j.begin.Clone)
	pin = cmp.Or(j.Host, pin)
	return j.Placement.PlaceSeveral(shape, j.saved, pin, j.Count, func(all []scheduler.Decision) error {
		j.begin.Items = nil
		for i, d := range all {
			item := state.NewClone{
				Operation: store.NewID(), Name: j.Clone.Name, Host: d.Host,
				Why: "a clone of " + j.source.Ref() + j.copied + "; " + d.Why,
			}
			if j.Count > 1 && item.Name != "" {
				item.Name = fmt.Sprint(item.Name, "-", i+1)
			}
			j.begin.Items = append(j.begin.Items, item)
		}
		return commit()
	})
}

// dryRun is a commit for place that changes nothing.
func (j *job) dryRun() error {
	s := j.Store.State()
	begin := j.begin
	if j.TriesTemplate { // any one that the project may use stands in
		t := cluster.Template{Name: j.templateName(), Project: j.Clone.Project, Digest: j.source.Digest, Nameless: true}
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
