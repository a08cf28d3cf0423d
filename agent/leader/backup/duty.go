package backup

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"sync"
	"time"

	"github.com/vzcluster/vzcluster/agent/rpc"
	"github.com/vzcluster/vzcluster/cluster"
)

// Duty advances the operations on backups and runs the schedules, during one term of a leader. All that it needs is in
// the state, so the next leader continues where it stopped.
type Duty struct {
	*Controller
	Log  *slog.Logger
	Dead func(host string) bool // is called only by Tick

	running sync.Map // the IDs of the operations that have a goroutine
	tasks   sync.WaitGroup
}

// Tick implements leader.Duty.
func (d *Duty) Tick(ctx context.Context, now time.Time) (err error) {
	for _, op := range d.Store.State().Backups().Active() {
		err = errors.Join(err, d.advance(ctx, op, now.UTC()))
	}
	for _, p := range d.Store.State().Backups().Schedules() {
		for _, c := range due(d.Store.State(), p, now.UTC()) {
			_, failed := d.Store.Commit(ctx, c)
			err = errors.Join(err, failed)
		}
	}
	return err
}

// Wait implements leader.Duty.
func (d *Duty) Wait() { d.tasks.Wait() }

// due returns the commands that a schedule needs now. A run starts only when the previous one and its pruning have ended.
func due(s *cluster.State, p *cluster.BackupSchedule, now time.Time) (commands []cluster.Command) {
	if !p.Status.Overdue && now.After(p.Deadline()) {
		commands = append(commands, cluster.ReportOverdue{Name: p.Name, At: now})
	}
	job := cluster.BackupJob{Target: p.Target, Schedule: p.Name}
	var op cluster.Operation
	switch {
	case slices.ContainsFunc(s.Backups().Active(), func(o *cluster.Operation) bool {
		return o.Backup.Schedule == p.Name || o.Kind == cluster.OpRestoreCluster
	}):
		return commands
	case p.Status.PruneDue && p.Keep != (cluster.Retention{}):
		op = newOperation(cluster.OpPrune, job)
	case !now.Before(p.Next()):
		op = backupOfMany(s.Backups().Select(p.Selector), true, job)
	default:
		return commands
	}
	op.Started = now
	return append(commands, cluster.BeginBackup{Operation: op})
}

func (d *Duty) gone(host string) bool { return d.Store.State().Host(host) == nil || d.Dead(host) }

func (d *Duty) advance(ctx context.Context, op *cluster.Operation, now time.Time) (err error) {
	s := d.Store.State()
	switch {
	case op.Status == cluster.OpCommitted:
		finish := cluster.FinishRestore{Operation: op.ID, At: now}
		if original := s.Container(op.Backup.Restore.Original); original != nil {
			finish.Unreachable = d.gone(original.Host)
		}
		if next, _, refused := s.Apply(finish); next != s || refused != nil && !errors.Is(refused, cluster.ErrLocked) {
			_, err = d.Store.Commit(ctx, finish)
		}
	case op.From != "":
		if d.gone(op.From) {
			_, err = d.end(ctx, cluster.EndBackup{Operation: op.ID, Error: hostLost(op)})
		}
	case op.Kind == cluster.OpBackupMany:
		err = d.startBackups(ctx, op)
	case op.Kind == cluster.OpRestoreCluster:
		d.spawn(ctx, op, d.startRestores)
	case s.Backups().HasTurn(op):
		d.spawn(ctx, op, d.run)
	}
	return err
}

// spawn calls run in a goroutine, unless one is running for the operation. Its context ends with the operation.
func (d *Duty) spawn(ctx context.Context, op *cluster.Operation, run func(context.Context, *cluster.Operation) error) {
	if _, busy := d.running.LoadOrStore(op.ID, true); busy {
		return
	}
	d.tasks.Go(func() {
		defer d.running.Delete(op.ID)
		ctx, cancel := d.untilFailed(ctx, op.ID)
		defer cancel()
		if now := d.Store.State().Operation(op.ID); now == nil || now.Final() { // the previous goroutine has just ended it
			return
		}
		if err := run(ctx, op); err != nil && ctx.Err() == nil {
			d.Log.Warn("failed to advance an operation on backups", "operation", op.ID, "error", err)
		}
	})
}

// startsPerTick limits the commits of one Tick for one operation, so that the other duties are not delayed.
const startsPerTick = 8

// startBackups starts the waiting items whose hosts run no backup. An item waits while its container is locked, and
// while its host may still come back or fail over.
func (d *Duty) startBackups(ctx context.Context, parent *cluster.Operation) error {
	s, busy, started := d.Store.State(), map[string]bool{}, 0
	backedUp := map[int]bool{}
	for _, op := range s.Backups().Active() {
		if op.Kind == cluster.OpBackup {
			busy[op.From], backedUp[op.Container] = busy[op.From] || op.Backup.Target == parent.Backup.Target, true
		}
	}
	for i, item := range parent.Backup.Items {
		if item.Status != "" || started == startsPerTick {
			continue
		}
		var err error
		ct, skip := s.Container(item.Container), cluster.SkipBackupItem{Operation: parent.ID, Item: i, At: time.Now().UTC()}
		switch {
		case item.Container == 0:
			err = d.startBackup(ctx, parent, i, nil)
		case ct == nil || ct.InTrash() || ct.Desired == cluster.WantDestroyed || ct.Created.After(parent.Started):
			skip.Note = "it was destroyed before its turn"
		case ct.Waiting():
			skip.Note = "it is waiting for capacity, so it has no files"
		case d.gone(ct.Host) && !ct.HA.Failover.Pending():
			skip.Error = hostDown(ct)
		case busy[ct.Host] || backedUp[ct.ID] || ct.Operation != "" || !d.Peers.Alive(ct.Host):
			continue
		default:
			busy[ct.Host], err = true, d.startBackup(ctx, parent, i, ct)
		}
		if started++; err != nil && !temporary(err) {
			skip.Error, err = err.Error(), nil
		}
		if skip.Error != "" || skip.Note != "" {
			_, err = d.Store.Commit(ctx, skip)
		}
		if err != nil && !errors.Is(err, cluster.ErrLocked) && !errors.Is(err, cluster.ErrStale) {
			return err
		}
	}
	return nil
}

// temporary reports whether a commit may succeed later.
func temporary(err error) bool {
	return errors.Is(err, cluster.ErrLocked) || errors.Is(err, cluster.ErrStale) || rpc.Retryable(err)
}

func (d *Duty) startBackup(ctx context.Context, parent *cluster.Operation, item int, ct *cluster.Container) error {
	op := backupOf(ct, cluster.BackupJob{Target: parent.Backup.Target, Schedule: parent.Backup.Schedule, Item: item})
	op.Parent = parent.ID
	_, err := d.begin(ctx, op)
	return err
}

// startRestores starts the waiting items in order, as many at a time as there are hosts.
func (d *Duty) startRestores(ctx context.Context, parent *cluster.Operation) error {
	for i := range parent.Backup.Items {
		var item cluster.BackupItem
		err := d.Store.WaitFor(ctx, func(s *cluster.State) bool {
			now := cmp.Or(s.Operation(parent.ID), parent)
			item = now.Backup.Items[i]
			children := slices.DeleteFunc(s.Backups().Active(), func(op *cluster.Operation) bool { return op.Parent != parent.ID })
			return item.Status != "" || len(children) < len(s.Workers())
		})
		if err == nil && item.Status == "" {
			err = d.startRestore(ctx, parent, i, item)
		}
		if err != nil {
			return err
		}
	}
	_, err := d.Store.WaitOperation(ctx, parent.ID)
	return err
}

func (d *Duty) startRestore(ctx context.Context, parent *cluster.Operation, index int, item cluster.BackupItem) error {
	s, skip := d.Store.State(), cluster.SkipBackupItem{Operation: parent.ID, Item: index}
	if ct := s.Find(item.Name); ct != nil {
		skip.Note = fmt.Sprintf("%s exists already, and was left unchanged", ct.Ref())
	} else if m, err := d.Manifest(ctx, s.Backups().Target(parent.Backup.Target), item.Backup, cluster.BackupOfContainer); err != nil {
		skip.Error = err.Error()
	} else {
		_, m.Container.Name = cluster.SplitName(item.Name, "") // it may have been renamed since its backup
		for {
			changed := d.Store.Changed()
			op := newOperation(cluster.OpRestore, cluster.BackupJob{Target: parent.Backup.Target, ID: item.Backup, Item: index})
			op.Parent = parent.ID
			if _, err = d.restore(ctx, cluster.BeginRestore{Operation: op, Manifest: *m}); !errors.Is(err, cluster.ErrLocked) {
				break
			}
			select { // another container is restoring a volume that this one mounts too
			case <-changed:
			case <-ctx.Done():
				return ctx.Err()
			}
		}
		if err == nil || temporary(err) {
			return err
		}
		skip.Error = err.Error()
	}
	skip.At = time.Now().UTC()
	_, err := d.Store.Commit(ctx, skip)
	return err
}

// run does the work of an operation that needs no container's host, and ends it.
func (d *Duty) run(ctx context.Context, op *cluster.Operation) error {
	s, job := d.Store.State(), op.Backup
	t, end := s.Backups().Target(job.Target), cluster.EndBackup{Operation: op.ID}
	var err error
	switch op.Kind {
	case cluster.OpBackup:
		m := s.Backups().Manifest(op, op.Started)
		end.Notes = m.Omissions()
		end.ID, err = d.Repositories.SaveManifest(ctx, t, m)
	case cluster.OpVerify:
		var all []cluster.Backup
		if all, err = d.Repositories.List(ctx, t); err == nil {
			end.Result.Backups, err = len(all), d.Repositories.Verify(ctx, t, job.ReadData)
		}
	case cluster.OpPrune:
		end.Result.Backups, err = d.prune(ctx, t, job)
	}
	if ctx.Err() != nil { // the next leader starts over
		return ctx.Err()
	}
	if err != nil {
		end = cluster.EndBackup{Operation: op.ID, Error: err.Error()}
	}
	_, err = d.end(ctx, end)
	return err
}

func (d *Duty) prune(ctx context.Context, t *cluster.BackupTarget, job *cluster.BackupJob) (deleted int, err error) {
	ids, s := job.Remove, d.Store.State()
	if p := s.Backups().Schedule(job.Schedule); p != nil {
		all, err := d.Repositories.List(ctx, t)
		if err != nil {
			return 0, err
		}
		ids = p.Expired(s.Settings().ID, all)
	}
	if len(ids) == 0 {
		return 0, nil
	}
	return len(ids), d.Repositories.Prune(ctx, t, ids)
}
