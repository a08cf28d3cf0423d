package backup

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"sync"
	"time"

	"github.com/vzcluster/vzcluster/agent/ownership"
	"github.com/vzcluster/vzcluster/agent/store"
	"github.com/vzcluster/vzcluster/agent/worker"
	"github.com/vzcluster/vzcluster/agent/worker/operations"
	"github.com/vzcluster/vzcluster/agent/worker/pace"
	"github.com/vzcluster/vzcluster/agent/worker/templates"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/cluster/state"
	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/disk/blockcopy"
	"github.com/vzcluster/vzcluster/runtime/sys/stall"
	"github.com/vzcluster/vzcluster/runtime/sys/wait"
	"github.com/vzcluster/vzcluster/runtime/template"
)

// Service runs the backups and restores of this host's containers. All exported fields must be set.
type Service struct {
	Repositories *Repositories
	Store        *store.Store
	Guard        *ownership.Guard
	Templates    *templates.Cache
	Spec         worker.SpecFunc
	Log          *slog.Logger
	Turns        *pace.Queue
	// Go runs a function in the background until the agent stops.
	Go func(func(context.Context) error)

	jobs sync.Map // of *job, by the ID of its operation
}

// job is an operation that this agent works on.
type job struct {
	progress
	transfers chan *transfer // receives the request that carries the backup file
}

func (s *Service) job(operation string) *job {
	j, _ := s.jobs.Load(operation)
	found, _ := j.(*job)
	return found
}

// Restore is the operations.Func of cluster.OpRestore.
func (s *Service) Restore(ctx context.Context, t *operations.Task) error {
	defer stall.Exempt(ctx)() // the container has no processes yet, and the target sets the pace
	j := &job{transfers: make(chan *transfer)}
	s.jobs.Store(t.Op.ID, j)
	defer s.jobs.Delete(t.Op.ID)
	ctx, cancel := s.whileActive(ctx, t.Op.ID)
	defer cancel()
	err := s.restore(ctx, t.Op, t.Container, j)
	t.Outcome.Notes = j.notes
	return err
}

// BackUp is the operations.Func of cluster.OpBackup. It copies the disks, and the backup continues in the background.
func (s *Service) BackUp(ctx context.Context, t *operations.Task) error {
	op := t.Op
	t.Outcome.NeverStops = true
	j := &job{transfers: make(chan *transfer)}
	if _, exists := s.jobs.LoadOrStore(op.ID, j); exists { // only the report of the capture has failed
		return nil
	}
	ctx, cancel := s.whileActive(ctx, op.ID)
	defer cancel()
	taken, err := s.capture(ctx, op, t.Container, j)
	if err != nil {
		s.jobs.Delete(op.ID)
		return err
	}
	s.Go(func(ctx context.Context) error {
		defer s.jobs.Delete(op.ID)
		s.finishBackup(ctx, op, taken, j)
		return nil
	})
	return nil
}

// whileActive returns a context that ends with an operation, which the leader may end early.
func (s *Service) whileActive(ctx context.Context, operation string) (context.Context, context.CancelFunc) {
	ctx, cancel := context.WithCancel(ctx)
	go func() {
		defer cancel()
		_ = s.waitEnded(ctx, operation) // fails only if ctx has ended
	}()
	return ctx, cancel
}

func (s *Service) waitEnded(ctx context.Context, operation string) error {
	return s.Store.WaitFor(ctx, func(state *state.State) bool {
		op := state.Operation(operation)
		return op == nil || op.Final()
	})
}

// target returns the target of an operation, or nil if it uses a file. A target cannot be removed while it is in use.
func (s *Service) target(op *cluster.Operation) (*cluster.BackupTarget, error) {
	if op.Backup.Target == "" {
		return nil, nil
	}
	return s.Store.State().Backups().ChooseTarget(op.Backup.Target)
}

// awaitTurn waits until an operation may use its repository.
func (s *Service) awaitTurn(ctx context.Context, op *cluster.Operation, j *job) error {
	hasTurn := func(state *state.State) bool { return state.Backups().HasTurn(op) }
	if !hasTurn(s.Store.State()) {
		j.begin("wait for the target")
	}
	return s.Store.WaitFor(ctx, hasTurn)
}

func (s *Service) capture(ctx context.Context, op *cluster.Operation, c *cluster.Container, j *job) (*captured, error) {
	j.begin("capture")
	t, err := s.target(op)
	if err == nil {
		err = s.Guard.Prepare(ctx, c, ownership.Everything)
	}
	if err == nil {
		err = s.Templates.EnsureArchive(ctx, c.Digest)
	}
	if err != nil {
		return nil, err
	}
	spec, err := s.Spec(c)
	if err != nil {
		return nil, err
	}
	m := s.Store.State().Backups().Manifest(op, s.Store.Clock.Read().Now)
	if m == nil {
		return nil, fmt.Errorf("%s no longer exists", c.Ref())
	}
	if err := m.Check(cluster.BackupOfContainer); err != nil { // it could not be restored
		return nil, err
	}
	taken, err := s.Repositories.capture(blockcopy.WithTurns(ctx, s.Turns.Turn), t, m, spec)
	if err != nil {
		return nil, err
	}
	if err := s.Guard.Confirm(ctx, c); err != nil { // the capture creates the disks of a container that has never run
		return nil, errors.Join(err, taken.close())
	}
	return taken, nil
}

// finishBackup stores a captured backup, deletes the capture and ends the operation.
func (s *Service) finishBackup(agent context.Context, op *cluster.Operation, taken *captured, j *job) {
	ctx, cancel := s.whileActive(agent, op.ID)
	defer cancel()
	end := state.EndBackup{Operation: op.ID, Result: taken.result()}
	if !taken.view.Flushed {
		end.Notes = []string{
			"the container wrote too fast for a short pause, so the backup shows its disks as after a power failure",
		}
	}
	t, err := s.target(op)
	switch {
	case err != nil:
	case t == nil:
		err = j.withTransfer(ctx, func(tr *transfer) error { return taken.export(ctx, tr, j.begin("export")) })
	default:
		if err = s.awaitTurn(ctx, op, j); err == nil {
			end.ID, end.Result.Added, err = s.Repositories.upload(ctx, t, taken, j.begin("store"))
		}
	}
	if err := taken.close(); err != nil {
		s.Log.Warn("failed to delete the temporary files of a backup", "operation", op.ID, "error", err)
	}
	if agent.Err() != nil {
		return // the next agent ends the operation
	}
	if err != nil {
		s.Log.Error("a backup failed", "container", op.Container, "operation", op.ID, "error", err)
		end = state.EndBackup{Operation: op.ID, Error: runtime.Explain(err, s.Repositories.Host)}
	}
	s.end(agent, end)
}

// end commits the end of an operation, and waits until the replica shows it.
func (s *Service) end(ctx context.Context, end state.EndBackup) {
	for end.At = time.Now().UTC(); ctx.Err() == nil; _ = wait.Sleep(ctx, time.Second) {
		_, err := s.Store.Commit(ctx, end)
		if op := s.Store.State().Operation(end.Operation); err == nil || op == nil || op.Final() {
			_ = s.waitEnded(ctx, end.Operation) // fails only if the agent stops
			return
		}
		s.Log.Warn("failed to report the end of a backup", "operation", end.Operation, "error", err)
	}
}

func (s *Service) restore(ctx context.Context, op *cluster.Operation, c *cluster.Container, j *job) error {
	if c.HasLayer { // an earlier agent has finished but not reported it
		return nil
	}
	spec, err := s.Spec(c)
	if err != nil {
		return err
	}
	volumes := map[string]string{}
	for old, name := range op.Backup.Volumes {
		v := s.Store.State().VolumeOf(c, cluster.Mount{Volume: name})
		if v == nil || !v.Managed() || v.HasData {
			return fmt.Errorf("cannot restore into volume %s, because it is not a new volume", name)
		}
		volumes[old] = v.Source
	}
	t, err := s.target(op)
	if err == nil {
		err = s.Guard.Prepare(ctx, c, ownership.Everything)
	}
	if err != nil {
		return err
	}
	s.Templates.Use(c.Digest) // keeps a copy that is here already
	restoreFrom := func(from source) error {
		if err := s.Repositories.restore(ctx, from, spec, volumes, &j.progress); err != nil {
			return err
		}
		_, err := s.Store.Commit(ctx, state.AddTemplateCopy{Digest: c.Digest, Host: s.Repositories.Host})
		if err != nil {
			return err
		}
		return s.Guard.Confirm(ctx, c)
	}
	if t != nil {
		if err := s.awaitTurn(ctx, op, j); err != nil {
			return err
		}
		return restoreFrom(stored{s.Repositories, t, op.Backup.ID})
	}
	// The transfer ends only when the data is recorded. The next agent would otherwise wait for the file again.
	return j.withTransfer(ctx, func(tr *transfer) error {
		f, err := openFile(tr, s.Repositories)
		if err != nil {
			return err
		}
		defer f.plain.Close()
		f.admit = func(ctx context.Context) (template.ImportOptions, func(), error) {
			return s.Templates.AdmitRestore(ctx, c)
		}
		return restoreFrom(f)
	})
}

// Run cleans up after an earlier agent, and fails the backups that it had captured but not stored. It returns when ctx
// ends. Call it once the replica has caught up.
func (s *Service) Run(ctx context.Context) error {
	if err := s.Repositories.removeLeftovers(); err != nil {
		s.Log.Warn("failed to delete the temporary files of earlier backups", "error", err)
	}
	for _, t := range s.Store.State().Backups().Targets() {
		s.Repositories.cutOff.Store(t.Name, time.Now())
	}
	s.Go(func(ctx context.Context) error {
		for err := ctx.Err(); err == nil; err = wait.Sleep(ctx, 5*time.Second) {
			for _, t := range s.Store.State().Backups().Targets() {
				s.Repositories.releaseLocks(ctx, t)
			}
		}
		return nil
	})
	for ctx.Err() == nil {
		var lost *cluster.Operation
		_ = s.Store.WaitFor(ctx, func(state *state.State) bool { // fails only if ctx has ended
			lost = s.findLost(state)
			return lost != nil
		})
		if lost != nil {
			s.end(ctx, state.EndBackup{
				Operation: lost.ID, Error: fmt.Sprintf("the agent of %s was restarted during the backup; try again",
					lost.From),
			})
		}
	}
	return nil
}

// findLost returns a backup of this host that neither the reconciler nor a job will finish, or nil.
func (s *Service) findLost(state *state.State) *cluster.Operation {
	for _, op := range state.Backups().Active() {
		backsUpContainer := op.Kind == cluster.OpBackup && op.Container != 0
		if !backsUpContainer || op.From != s.Repositories.Host || s.job(op.ID) != nil {
			continue
		}
		if task := state.ActiveTask(op.Container); task == nil || task.ID != op.ID {
			return op
		}
	}
	return nil
}
