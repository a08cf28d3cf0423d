package clones

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"time"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/agent/leader/containers"
	"github.com/vzcluster/vzcluster/agent/leader/operations"
	"github.com/vzcluster/vzcluster/agent/rpc"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/cluster/operation"
	"github.com/vzcluster/vzcluster/cluster/state"
)

// jobLimit bounds the time that one leader spends on a job, most of which may be the wait for other operations.
const jobLimit = 6 * time.Hour

// Duty carries out the operations of kind OpClones, also those of a former leader. All exported fields must be set.
type Duty struct {
	*Maker
	Runner *operations.Runner
	// Dead reports whether a host has been down for so long that no step waits for it. Only Tick calls it.
	Dead func(host string) bool

	dead sync.Map // the results of Dead, by host
}

// Tick implements leader.Duty.
func (d *Duty) Tick(ctx context.Context, _ time.Time) error {
	s := d.Store.State()
	jobs := s.CloneJobsInProgress()
	if len(jobs) == 0 {
		return nil
	}
	for _, h := range s.Hosts() {
		d.dead.Store(h.Name, d.Dead(h.Name))
	}
	for _, op := range jobs {
		d.Runner.Continue(ctx, op.ID, d.carryOut)
	}
	return nil
}

func (d *Duty) isDead(host string) bool {
	dead, _ := d.dead.Load(host)
	return dead == true
}

// carryOut runs the remaining steps of an operation, and ends it. After an error, a later call continues.
func (d *Duty) carryOut(term context.Context, op *cluster.Operation) error {
	id := op.ID
	s := d.Store.State()
	if s.CloneJob(id) == nil { // it has just been forgotten
		return nil
	}
	ctx, cancel := context.WithTimeout(term, jobLimit)
	defer cancel()
	go func() { // a user may stop it
		_, _ = d.Store.WaitOperation(ctx, id)
		cancel()
	}()

	j := newJob(d.Maker, op, *s.CloneJob(id), s.Container(op.Container))
	failure := d.runSteps(ctx, j)
	if term.Err() != nil {
		return term.Err()
	}
	end := state.EndCloneJob{Operation: id, At: time.Now().UTC()}
	if failure != nil {
		e := rpc.ToAPI(failure)
		end.Error = e.Message
		end.Code = string(e.Code)
		end.Hint = e.Hint
	}
	if _, err := d.Store.Commit(term, end); err != nil {
		return err
	}
	if failure != nil {
		j.dropTemplate(term)
	}
	task := cluster.Task{Snapshot: temporarySnapshot(id)}
	if source := d.Store.State().Container(op.Container); source != nil && source.Snapshot(task.Snapshot) != nil {
		_, _ = d.BeginTask(term, source, containers.NewTask(cluster.OpDropSnapshot, task)) // or package expiry does
	}
	return nil
}

// runSteps skips the steps that the state shows as done.
func (d *Duty) runSteps(ctx context.Context, j *job) error {
	if len(j.Steps) > 0 {
		return d.awaitClones(ctx, j.Steps)
	}
	if j.source == nil {
		return api.Errorf(api.CodeConflict, "", "container %d no longer exists", j.begin.Source)
	}
	if err := d.provideSnapshot(ctx, j); err != nil {
		return err
	}
	if err := j.checkSavedMemory(ctx); err != nil {
		return err
	}
	if j.TriesTemplate {
		if err := j.makeTemplate(ctx); err != nil {
			return err
		}
	}
	err := j.place(func() error {
		_, err := d.Store.Commit(ctx, j.begin)
		return err
	})
	if err != nil {
		return err
	}
	return d.awaitClones(ctx, d.Store.State().CloneJob(j.Operation).Steps)
}

// provideSnapshot returns once the snapshot of a job exists, and stays on its host.
func (d *Duty) provideSnapshot(ctx context.Context, j *job) error {
	if !j.TakesSnapshot && j.begin.VolumesFrom == "" {
		holds := operation.HoldsOf(d.Store.State().Operation(j.Operation))
		return d.Store.WaitFor(ctx, func(s *state.State) bool { return s.Obstacle(holds) == nil })
	}
	id := snapshotStep(j.Operation)
	memory := j.begin.Memory && j.TakesSnapshot
	if d.Store.State().Operation(id) == nil {
		_, err := d.QueueTask(ctx, j.source, func(source *cluster.Container) (state.BeginTask, error) {
			begin := containers.NewTask(cluster.OpSnapshot, cluster.Task{
				Snapshot: temporarySnapshot(j.Operation), Text: "temporary, for clones", Memory: memory,
				Bytes: d.SnapshotSize(ctx, source, memory), Expires: cluster.MomentOf(time.Now().Add(jobLimit)),
				Volumes: j.Clone.OwnVolumes,
			})
			begin.Operation.ID = id
			begin.Operation.MaxDowntimeMS = j.maxDowntimeMS
			begin.Operation.Parent = j.Operation
			return begin, nil
		})
		if err != nil {
			return err
		}
	}
	return d.awaitStep(ctx, id)
}

// awaitStep waits for the end of a task, and returns its error. It gives up if the task's host is dead.
func (d *Duty) awaitStep(ctx context.Context, id string) error {
	const deathCheck = time.Second // a host dies without a change of the state
	for {
		waiting, cancel := context.WithTimeout(ctx, deathCheck)
		step, err := d.Store.WaitOperation(waiting, id)
		cancel()
		switch {
		case errors.Is(err, cluster.ErrNotFound):
			return err
		case step.Final():
			return d.WaitForTask(ctx, step)
		case ctx.Err() != nil:
			return fmt.Errorf("the %s in operation %s has not ended: %w", step.Kind, id, ctx.Err())
		case d.isDead(step.From):
			return api.Errorf(api.CodeConflict, "try again", "%s went down during the %s", step.From, step.Kind)
		}
	}
}

func (d *Duty) awaitClones(ctx context.Context, steps []string) error {
	var failures []error
	for _, id := range steps {
		if err := d.awaitStep(ctx, id); err != nil {
			failures = append(failures, err)
		}
	}
	return summarize(failures, len(steps))
}

// summarize returns one error for the failures among some clones, or nil.
func summarize(failures []error, clones int) error {
	switch {
	case len(failures) == 0:
		return nil
	case clones == 1:
		return failures[0]
	}
	first := strings.TrimSuffix(failures[0].Error(), "; nothing was changed")
	return api.Errorf(api.CodeOf(failures[0]), "see 'vzcluster ls' for the others", "%d of %d clones are not ready: %s",
		len(failures), clones, api.OneLine(first))
}
