// Package snapshots runs the schedules of snapshots on the leader. It begins their runs, and the tasks that take
// snapshots and delete expired ones.
//
// The one rule for callers: use one Duty for one term. All progress is in the state, so the next leader continues it.
package snapshots

import (
	"context"
	"errors"
	"log/slog"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/vzcluster/vzcluster/agent/rpc"
	"github.com/vzcluster/vzcluster/agent/store"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/cluster/operation"
	"github.com/vzcluster/vzcluster/cluster/state"
)

// Duty runs the schedules. All exported fields must be set.
type Duty struct {
	Store *store.Store
	Log   *slog.Logger
	Alive func(host string) bool
	Dead  func(host string) bool // is called only by Tick
	// Size estimates the bytes that a new snapshot counts in the disk quota.
	Size func(ctx context.Context, c *cluster.Container, memory bool) int64

	busy    atomic.Bool
	commits sync.WaitGroup
}

// commitsPerTick limits the commits that Tick waits for, so that the other duties are not delayed.
const commitsPerTick = 8

// Tick implements leader.Duty. It begins tasks in the background, because an estimate waits for a host.
func (d *Duty) Tick(ctx context.Context, now time.Time) (err error) {
	if d.busy.Load() {
		return nil
	}
	commands, tasks := due(d.Store.State(), now.UTC(), d.Store.Clock.Read().Trusted, d.Alive, d.Dead)
	for _, c := range commands[:min(len(commands), commitsPerTick)] {
		_, failed := d.Store.Commit(ctx, c)
		err = errors.Join(err, failed)
	}
	if len(tasks) == 0 {
		return err
	}
	d.busy.Store(true)
	d.commits.Go(func() {
		defer d.busy.Store(false)
		for _, op := range tasks {
			if err := d.begin(ctx, op); err != nil && ctx.Err() == nil {
				d.Log.Warn("failed to begin a scheduled task", "container", op.Container, "error", err)
			}
		}
	})
	return err
}

// Wait implements leader.Duty.
func (d *Duty) Wait() { d.commits.Wait() }

// begin begins a task. If the state refuses a snapshot for good, its container leaves the run with that error.
func (d *Duty) begin(ctx context.Context, op cluster.Operation) error {
	isSnapshot := op.Kind == cluster.OpSnapshot
	if ct := d.Store.State().Container(op.Container); isSnapshot && ct != nil {
		op.Task.Bytes = d.Size(ctx, ct, false)
	}
	_, err := d.Store.Commit(ctx, state.BeginTask{Operation: op})
	switch {
	case errors.Is(err, cluster.ErrLocked), errors.Is(err, cluster.ErrStale): // a later Tick sees the change
		return nil
	case err != nil && isSnapshot && !rpc.Retryable(err):
		_, err = d.Store.Commit(ctx, state.SkipScheduledSnapshot{
			Name: op.Task.Schedule, ID: op.Container, Error: err.Error(), At: op.Started,
		})
	}
	return err
}

// taskTurn is how long a scheduled task keeps the other containers of its host waiting.
const taskTurn = 5 * time.Minute

// due returns the commands and the tasks that the schedules need now. They run one task at a time on each host, so that
// its disk stays responsive. Deletions come first, because they free space and quota.
func due(
	s *state.State, now time.Time, mayDelete bool, alive, dead func(host string) bool,
) (commands []state.Command, tasks []cluster.Operation) {
	schedules := s.SnapshotSchedules()
	if len(schedules) == 0 {
		return nil, nil
	}
	busy := map[string]bool{}
	for _, op := range s.Operations() {
		scheduled := op.Task != nil && op.Task.Schedule != ""
		if scheduled && !op.Final() && cluster.Age(op.Started, now) < taskTurn {
			busy[op.From] = true
		}
	}
	ready := func(c *cluster.Container) bool {
		return !busy[c.Host] && s.Obstacle(operation.Change(c.ID)) == nil && alive(c.Host)
	}
	begin := func(c *cluster.Container, kind cluster.OperationKind, t cluster.Task) {
		busy[c.Host] = true
		tasks = append(tasks, cluster.Operation{
			ID: store.NewID(), Kind: kind, Container: c.ID, Generation: c.Generation, From: c.Host, Task: &t,
			Started: now,
		})
	}
	for _, p := range schedules {
		if !mayDelete {
			break
		}
		for _, id := range p.Pruning {
			c := s.Container(id)
			if !exists(c) || !ready(c) {
				continue
			}
			// The newest comes first, so that one which cannot be deleted does not keep the later ones.
			isHeld := func(snap cluster.Snapshot) bool {
				return s.Obstacle(operation.SnapshotChange(id, snap.Name)) != nil
			}
			if free := slices.DeleteFunc(p.Expired(c), isHeld); len(free) > 0 {
				begin(c, cluster.OpDropSnapshot, cluster.Task{Snapshot: free[0].Name, Schedule: p.Name})
			}
		}
	}
	// The oldest run comes first, so that a frequent schedule cannot keep the others waiting.
	slices.SortStableFunc(schedules,
		func(a, b *cluster.SnapshotSchedule) int { return a.Status.Started.Compare(b.Status.Started) })
	for _, p := range schedules {
		if !now.Before(p.Next()) {
			commands = append(commands, state.BeginSnapshotRun{Name: p.Name, At: now})
			continue
		}
		name := p.SnapshotName(now)
		for _, id := range p.Waiting {
			skip := state.SkipScheduledSnapshot{Name: p.Name, ID: id, At: now}
			switch c := s.Container(id); {
			case !exists(c) || !p.Selector.Matches(c):
				commands = append(commands, skip)
			case dead(c.Host) && !c.HA.Failover.Pending():
				skip.Error = "its host " + c.Host + " is down"
				commands = append(commands, skip)
			case ready(c) && c.Snapshot(name) == nil: // the name changes within a second
				begin(c, cluster.OpSnapshot, cluster.Task{Snapshot: name, Schedule: p.Name})
			}
		}
	}
	return commands, tasks
}

func exists(c *cluster.Container) bool {
	destroyed := c == nil || c.InTrash() || c.Desired == cluster.WantDestroyed
	return !destroyed && !c.Waiting()
}
