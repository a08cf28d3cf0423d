package backup

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/vzcluster/vzcluster/agent/leader/operations"
	"github.com/vzcluster/vzcluster/agent/rpc"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/cluster/state"
	"github.com/vzcluster/vzcluster/runtime"
)

// Duty advances the operations on backups and runs the schedules, during one term of a leader. All that it needs is in
// the state, so the next leader continues where it stopped.
type Duty struct {
	*Controller
	Dead   func(host string) bool // is called only by Tick
	Runner *operations.Runner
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

// overran reports whether the last run of a schedule has used up its time. A run that started late gets half an
// interval.
func overran(p *cluster.BackupSchedule, now time.Time) bool {
	return p != nil && !now.Before(p.Next()) && now.Sub(p.Status.Started) >= p.Every()/2
}

// due returns the commands that a schedule needs now. A backup that is still running when the next run is due does not
// hold back that run.
func due(s *state.State, p *cluster.BackupSchedule, now time.Time) (commands []state.Command) {
	if !p.Status.Overdue && now.After(p.Deadline()) {
		commands = append(commands, state.ReportOverdue{Name: p.Name, At: now})
	}
	running := map[int]bool{}
	earlierRun := false
	pruneWaits := false
	for _, o := range s.Backups().Active() {
		switch {
		case o.Kind == cluster.OpRestoreCluster:
			return commands
		case o.Backup.Schedule != p.Name:
		case o.Kind == cluster.OpBackup:
			running[o.Container] = true
		case o.Kind == cluster.OpPrune && !s.Backups().HasTurn(o):
			pruneWaits = true
		case o.Kind == cluster.OpPrune, !overran(p, now),
			slices.ContainsFunc(o.Backup.Items, func(i cluster.BackupItem) bool { return i.Status == "" }):
			return commands
		case o.ID != p.Status.Operation:
			earlierRun = true
		}
	}
	job := cluster.BackupJob{Target: p.Target, Schedule: p.Name}
	var op cluster.Operation
	pruneDue := p.Status.PruneDue && p.Keep != (cluster.Retention{})
	switch {
	case pruneDue && !pruneWaits && !earlierRun: // it would wait for the earlier run
		op = newOperation(cluster.OpPrune, job)
	case now.Before(p.Next()):
		return commands
	default:
		containers := s.Select(p.Selector)
		if len(running) > 0 && !slices.ContainsFunc(containers,
			func(c *cluster.Container) bool { return !running[c.ID] }) {
			return commands
		}
		// Those that the last run did not reach come first.
		slices.SortStableFunc(containers,
			func(a, b *cluster.Container) int { return a.Backup.Time.Compare(b.Backup.Time) })
		op = backupOfMany(s, containers, true, job)
	}
	op.Started = now
	return append(commands, state.BeginBackup{Operation: op})
}

func (d *Duty) gone(host string) bool { return d.Store.State().Host(host) == nil || d.Dead(host) }

// liveness tells the states of hosts apart. A host that is neither alive nor gone may still come back.
type liveness struct{ alive, gone func(host string) bool }

func (d *Duty) hosts() liveness { return liveness{d.Peers.Alive, d.gone} }

// finishRestore returns the next command for a restore whose data is complete, or nil if it must wait.
func finishRestore(s *state.State, op *cluster.Operation, now time.Time, hosts liveness) state.Command {
	plan := op.Backup.Restore
	finish := state.FinishRestore{Operation: op.ID, At: now}
	original := s.Container(plan.Original)
	finish.Unreachable = original != nil && hosts.gone(original.Host)
	mayFailOver := original != nil && original.HA.Ready && !finish.Unreachable
	isBeingDeleted := original != nil && original.Desired == cluster.WantDestroyed && !finish.Unreachable
	switch {
	case plan.Swapped:
	case hosts.gone(op.From):
		return state.EndBackup{Operation: op.ID, Error: hostLost(op), At: now}
	case !hosts.alive(op.From), mayFailOver && !hosts.alive(original.Host):
		return nil
	case isBeingDeleted: // it keeps its name until then, and may still run with its addresses
		return nil
	}

	next, _, refused := s.Apply(finish)
	fails := refused != nil && !errors.Is(refused, cluster.ErrLocked)
	if next != s || fails {
		return finish
	}
	return nil
}

func (d *Duty) advance(ctx context.Context, op *cluster.Operation, now time.Time) (err error) {
	s := d.Store.State()
	switch {
	case op.Status == cluster.OpCommitted:
		if c := finishRestore(s, op, now, d.hosts()); c != nil {
			_, err = d.Store.Commit(ctx, c)
		}
	// FinishRestore would refuse it.
	case op.Kind == cluster.OpRestore && state.CheckOriginal(op.Backup.Restore, s) != nil:
		_, err = d.end(ctx, state.EndBackup{Operation: op.ID, Error: state.CheckOriginal(op.Backup.Restore, s).Error()})
	case op.From != "":
		if d.gone(op.From) {
			_, err = d.end(ctx, state.EndBackup{Operation: op.ID, Error: hostLost(op)})
		}
	case op.Kind == cluster.OpBackupMany:
		err = d.startBackups(ctx, op, now)
	case op.Kind == cluster.OpRestoreCluster:
		d.spawn(ctx, op, d.startRestores)
	case s.Backups().HasTurn(op):
		d.spawn(ctx, op, d.run)
	case yields(s, op, now):
		_, err = d.Store.Commit(ctx, state.YieldTurn{Operation: op.ID})
	}
	return err
}

// A prune or a verification that waits lets later backups pass. After each yieldTime, it holds them back for
// insistTime, so that it also gets its turn on a target that is never idle.
const yieldTime, insistTime = time.Hour, 5 * time.Minute

// yields reports whether an operation must let later ones pass now.
func yields(s *state.State, op *cluster.Operation, now time.Time) bool {
	insists := now.Sub(op.Started)%(yieldTime+insistTime) >= yieldTime
	supported := s.MayUse(state.YieldTurn{}.Since())
	return supported && !insists && s.Backups().HoldsUpOthers(op)
}

// spawn calls run in a goroutine, unless one is running for the operation. Its context ends with the operation.
func (d *Duty) spawn(ctx context.Context, op *cluster.Operation, run func(context.Context, *cluster.Operation) error) {
	d.Runner.Continue(ctx, op.ID, func(term context.Context, op *cluster.Operation) error {
		ctx, cancel := d.untilFailed(term, op.ID)
		defer cancel()
		if err := run(ctx, op); ctx.Err() == nil {
			return err
		}
		return nil
	})
}

// startsPerTick limits the commits of one Tick for one operation, so that the other duties are not delayed.
const startsPerTick = 8

// Limits of the backups to one target that a host runs for operations on many. Each of those operations runs one at a
// time, so that a slow backup delays no other operation. After slowBackup, it also starts those of other projects.
const (
	backupsPerProject = 3
	projectsPerHost   = 4
	slowBackup        = time.Minute
)

// queue decides on the waiting items of an operation on many containers.
type queue struct {
	s       *state.State
	parent  *cluster.Operation
	hosts   liveness
	overran bool // the next run of its schedule is due
	now     time.Time
	load    map[string][]*cluster.Operation // the backups to the parent's target, by host
	running map[int]*cluster.Operation      // the backups, by CTID; 0: of the cluster's state, for the same schedule
}

func newQueue(s *state.State, parent *cluster.Operation, now time.Time, hosts liveness) *queue {
	q := &queue{
		s, parent, hosts, overran(s.Backups().Schedule(parent.Backup.Schedule), now),
		now,
		map[string][]*cluster.Operation{},
		map[int]*cluster.Operation{},
	}
	for _, op := range s.Backups().Active() {
		if op.Kind != cluster.OpBackup {
			continue
		}
		if op.Container == 0 && op.Backup.Schedule != parent.Backup.Schedule {
			continue
		}
		q.running[op.Container] = op
		if op.Backup.Target == parent.Backup.Target {
			q.load[op.From] = append(q.load[op.From], op)
		}
	}
	return q
}

// next returns whether to start an item, or else why it fails or is not needed. Without any of these, it waits: while
// its container or host is busy, and while its host may still come back or fail over.
func (q *queue) next(item cluster.BackupItem) (start bool, failure, note string) {
	ct := q.s.Container(item.Container)
	other := q.running[item.Container]
	schedule := q.parent.Backup.Schedule
	var obstacle string
	destroyed := ct == nil || ct.InTrash() || ct.Desired == cluster.WantDestroyed
	switch {
	case other != nil && schedule != "" && other.Backup.Schedule == schedule:
		return false, "its backup of an earlier run is still in progress (operation " + other.ID +
			"); stop that, or choose a longer interval", ""
	case item.Container == 0:
		return true, "", ""
	case destroyed || !item.IsOf(ct, q.parent.Started):
		return false, "", "it was destroyed before its turn"
	case ct.Waiting():
		return false, "", "it is waiting for capacity, so it has no files"
	case q.hosts.gone(ct.Host) && !ct.HA.Failover.Pending():
		return false, hostDown(ct), ""
	case other != nil:
		obstacle = "operation " + other.ID + " was backing it up"
	case ct.Operation != "":
		obstacle = "operation " + ct.Operation + " locked it"
	case !q.hosts.alive(ct.Host):
		obstacle = "its host did not respond"
	case !q.admits(ct):
		obstacle = "its host was busy with other backups"
	default:
		q.load[ct.Host] = append(q.load[ct.Host], &cluster.Operation{
			Parent: q.parent.ID, Started: q.now, Backup: &cluster.BackupJob{Project: cluster.ProjectName(ct.Project)},
		})
		return true, "", ""
	}
	return false, q.expire(obstacle), ""
}

// admits reports whether the host of a container may run another backup for the parent.
func (q *queue) admits(ct *cluster.Container) bool {
	project := cluster.ProjectName(ct.Project)
	byProject := map[string]int{}
	for _, op := range q.load[ct.Host] {
		passable := op.Backup.Project != project && cluster.Age(op.Started, q.now) >= slowBackup
		if op.Parent == q.parent.ID && !passable {
			return false
		}
		byProject[op.Backup.Project]++
	}
	if own := byProject[project]; own > 0 {
		return own < backupsPerProject
	}
	return len(byProject) < projectsPerHost
}

// expire returns the error of an item that cannot start now, or "" if it may still wait.
func (q *queue) expire(obstacle string) string {
	if !q.overran {
		return ""
	}
	return "it could not start before the next run of the schedule: " + obstacle
}

// startBackups starts or ends the waiting items of an operation.
func (d *Duty) startBackups(ctx context.Context, parent *cluster.Operation, now time.Time) error {
	q := newQueue(d.Store.State(), parent, now, d.hosts())
	started := 0
	for i, item := range parent.Backup.Items {
		if item.Status != "" || started == startsPerTick {
			continue
		}
		var err error
		start, failure, note := q.next(item)
		skip := state.SkipBackupItem{Operation: parent.ID, Item: i, Error: failure, Note: note, At: now}
		if start {
			err = d.startBackup(ctx, parent, i, q.s.Container(item.Container))
		} else if failure == "" && note == "" {
			continue
		}
		if errors.Is(err, cluster.ErrLocked) {
			skip.Error = q.expire(err.Error())
		}
		started++
		if err != nil && !temporary(err) {
			skip.Error = err.Error()
			err = nil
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
	job := cluster.BackupJob{Target: parent.Backup.Target, Schedule: parent.Backup.Schedule, Item: item}
	op := backupOf(d.Store.State(), ct, job)
	op.Parent = parent.ID
	_, err := d.begin(ctx, op)
	return err
}

// startRestores starts the waiting items in order, as many at a time as there are hosts.
func (d *Duty) startRestores(ctx context.Context, parent *cluster.Operation) error {
	for i := range parent.Backup.Items {
		var item cluster.BackupItem
		err := d.Store.WaitFor(ctx, func(s *state.State) bool {
			now := cmp.Or(s.Operation(parent.ID), parent)
			item = now.Backup.Items[i]
			children := slices.DeleteFunc(s.Backups().Active(),
				func(op *cluster.Operation) bool { return op.Parent != parent.ID })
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
	s := d.Store.State()
	skip := state.SkipBackupItem{Operation: parent.ID, Item: index}
	if ct := s.Find(item.Name); ct != nil {
		skip.Note = fmt.Sprintf("%s exists already, and was left unchanged", ct.Ref())
	} else if m, err := d.Manifest(ctx, s.Backups().Target(parent.Backup.Target), item.Backup,
		cluster.BackupOfContainer); err != nil {
		skip.Error = err.Error()
	} else {
		adaptToItem(m, item)
		for {
			changed := d.Store.Changed()
			op := newOperation(cluster.OpRestore,
				cluster.BackupJob{Target: parent.Backup.Target, ID: item.Backup, Item: index})
			op.Parent = parent.ID
			if _, err = d.restore(ctx, state.BeginRestore{Operation: op, Manifest: *m}); !errors.Is(err,
				cluster.ErrLocked) {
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
	skip.At = d.Store.Date()
	_, err := d.Store.Commit(ctx, skip)
	return err
}

// adaptToItem gives the container of a backup the identity that it had in the cluster that is restored.
func adaptToItem(m *cluster.Manifest, item cluster.BackupItem) {
	project, name := cluster.SplitName(item.Name, "")
	m.Container.Name = name // it may have been renamed since its backup
	if item.Container == 0 {
		return
	}
	m.Container.ID = item.Container
	m.Container.Origin = m.Backup.Lineage()
	if m.Container.Project == project {
		return
	}
	m.Container.Project = project
	m.Backup.Project = project
	if t := m.Template; t != nil && t.Project != "" { // as after state.ChangeProject
		t.Nameless = true
	}
}

// run does the work of an operation that needs no container's host, and ends it.
func (d *Duty) run(ctx context.Context, op *cluster.Operation) error {
	s := d.Store.State()
	job := op.Backup
	t := s.Backups().Target(job.Target)
	end := state.EndBackup{Operation: op.ID}
	var err error
	switch op.Kind {
	case cluster.OpBackup:
		m := s.Backups().Manifest(op, op.Started)
		end.Notes = m.Omissions()
		end.ID, err = d.Repositories.SaveManifest(ctx, t, m)
	case cluster.OpVerify:
		var all []cluster.Backup
		if all, err = d.Repositories.List(ctx, t); err == nil {
			end.Result.Backups = len(all)
			err = d.Repositories.Verify(ctx, t, job.ReadData)
		}
	case cluster.OpPrune:
		end.Result.Backups, err = d.prune(ctx, t, job)
	}
	if ctx.Err() != nil { // the next leader starts over
		return ctx.Err()
	}
	if err != nil {
		end = state.EndBackup{Operation: op.ID, Error: err.Error()}
	}
	if errors.Is(err, runtime.ErrRepositoryDamaged) {
		end.Failure = cluster.FailureDamaged.At(s.Level())
	}
	_, err = d.end(ctx, end)
	return err
}

func (d *Duty) prune(ctx context.Context, t *cluster.BackupTarget, job *cluster.BackupJob) (deleted int, err error) {
	ids := job.Remove
	s := d.Store.State()
	if p := s.Backups().Schedule(job.Schedule); p != nil {
		date := d.Store.Clock.Read()
		if !date.Trusted {
			return 0, nil // the next run prunes
		}
		all, err := d.Repositories.List(ctx, t)
		if err != nil {
			return 0, err
		}
		// A backup with a future date would count as the newest, and displace the real ones.
		all = slices.DeleteFunc(all, func(b cluster.Backup) bool { return cluster.IsInFuture(b.Time, date.Now) })
		ids = p.Expired(s.Settings().ID, all)
	}
	if len(ids) == 0 {
		return 0, nil
	}
	return len(ids), d.Repositories.Prune(ctx, t, ids)
}
