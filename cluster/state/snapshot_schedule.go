package state

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/vzcluster/vzcluster/cluster"
)

// SnapshotSchedules returns the schedules of snapshots, sorted by name.
func (s *State) SnapshotSchedules() []*cluster.SnapshotSchedule {
	return slices.SortedFunc(maps.Values(s.snapshotSchedules),
		func(a, b *cluster.SnapshotSchedule) int { return cmp.Compare(a.Name, b.Name) })
}

// AddSnapshotSchedule creates a schedule and returns the *SnapshotSchedule.
type AddSnapshotSchedule struct {
	Schedule cluster.Schedule `json:"schedule"`
}

func (c AddSnapshotSchedule) apply(s *State) (any, error) {
	p := &cluster.SnapshotSchedule{Schedule: c.Schedule}
	p.Status = cluster.ScheduleStatus{}
	if err := cmp.Or(p.Check(), s.checkNewSchedule(&p.Schedule, s.snapshotSchedules[p.Name] != nil)); err != nil {
		return nil, err
	}
	put(s, &s.snapshotSchedules, p.Name, p)
	return p, nil
}

// checkNewSchedule refuses a schedule whose name is taken or whose project does not exist.
func (s *State) checkNewSchedule(p *cluster.Schedule, taken bool) error {
	switch {
	case taken:
		return cluster.Refuse(cluster.ErrConflict,
			"schedule %q already exists; choose another name, or remove it first", p.Name)
	case s.Project(p.Selector.Project) == nil:
		return cluster.ErrNoProject(p.Selector.Project)
	}
	return nil
}

// DropSnapshotSchedule removes a schedule. Its snapshots stay, and a task that has begun continues.
type DropSnapshotSchedule struct {
	Name string `json:"name"`
}

func (c DropSnapshotSchedule) apply(s *State) (any, error) {
	if s.snapshotSchedules[c.Name] == nil {
		return nil, cluster.Refuse(cluster.ErrNotFound,
			"schedule %q not found; 'vzcluster snapshot schedule ls' shows the schedules", c.Name)
	}
	drop(s, &s.snapshotSchedules, c.Name)
	return nil, nil
}

// BeginSnapshotRun selects the containers of a schedule's next run, if that is due. It is idempotent. The previous run
// fails if it has not reached all of its containers, and those come first in this run.
type BeginSnapshotRun struct {
	Name string    `json:"name"`
	At   time.Time `json:"at"`
}

func (c BeginSnapshotRun) apply(s *State) (any, error) {
	old := s.snapshotSchedules[c.Name]
	if old == nil || c.At.Before(old.Next()) {
		return nil, nil
	}
	p := *old
	selected := map[int]bool{}
	for _, ct := range s.Select(p.Selector) {
		selected[ct.ID] = true
	}
	unselected := func(id int) bool { return !selected[id] }
	p.Waiting = slices.DeleteFunc(slices.Clone(old.Waiting), unselected)
	p.Pruning = slices.DeleteFunc(slices.Clone(old.Pruning), unselected)
	if len(p.Waiting) > 0 {
		s.reportSkipped(&p, s.containers.get(p.Waiting[0]), fmt.Sprintf("its snapshot had not finished when the next "+
			"run was due (containers left: %d); its host was down or busy, or an operation locked it", len(p.Waiting)))
	}
	for _, id := range p.Waiting {
		delete(selected, id)
	}
	p.Waiting = append(p.Waiting, slices.Sorted(maps.Keys(selected))...)
	p.Status.Started = c.At
	p.Failures = 0
	if len(p.Waiting) == 0 {
		p.Status.Succeeded = c.At
		p.Status.Error = ""
	}
	put(s, &s.snapshotSchedules, p.Name, &p)
	return nil, nil
}

// SkipScheduledSnapshot takes a container out of the current run of a schedule. It is idempotent.
type SkipScheduledSnapshot struct {
	Name  string    `json:"name"`
	ID    int       `json:"id"`
	Error string    `json:"error,omitempty"` // empty: the container needs no snapshot any more
	At    time.Time `json:"at"`
}

func (c SkipScheduledSnapshot) apply(s *State) (any, error) {
	old := s.snapshotSchedules[c.Name]
	if old == nil || !slices.Contains(old.Waiting, c.ID) {
		return nil, nil
	}
	p := *old
	if ct := s.containers.get(c.ID); ct != nil && c.Error != "" {
		s.reportSkipped(&p, ct, c.Error)
	}
	leaveRun(&p, c.ID, c.At)
	put(s, &s.snapshotSchedules, p.Name, &p)
	return nil, nil
}

// reportSkipped records a failure that no operation reports.
func (s *State) reportSkipped(p *cluster.SnapshotSchedule, ct *cluster.Container, why string) {
	countFailure(p, ct, why)
	s.reported = append(s.reported, ct.NewEvent(cluster.TypeTaskFailed, "got no snapshot from schedule "+p.Name, why))
}

func countFailure(p *cluster.SnapshotSchedule, ct *cluster.Container, why string) {
	p.Failures++
	p.Status.Error = cluster.Shorten(ct.Ref() + ": " + why)
}

// leaveRun ends the run with its last container.
func leaveRun(p *cluster.SnapshotSchedule, id int, at time.Time) {
	if !slices.Contains(p.Waiting, id) {
		return
	}
	p.Waiting = without(p.Waiting, id)
	if len(p.Waiting) == 0 && p.Failures == 0 {
		p.Status.Succeeded = at
		p.Status.Error = ""
	}
}

func without(ids []int, id int) []int {
	return slices.DeleteFunc(slices.Clone(ids), func(other int) bool { return other == id })
}

// endScheduledTask records the result of a task in the schedule that began it, if any. Only a success makes snapshots
// due for deletion, so a deletion that has failed is tried again after the next snapshot.
func (s *State) endScheduledTask(op *cluster.Operation) {
	old := s.snapshotSchedules[op.Task.Schedule]
	ct := s.containers.get(op.Container)
	if old == nil || ct == nil {
		return
	}
	p := *old
	p.Pruning = without(p.Pruning, ct.ID)
	if op.Error != "" {
		countFailure(&p, ct, fmt.Sprintf("%s %s failed: %s", op.Kind, op.Task.Snapshot, op.Error))
	} else if len(p.Expired(ct)) > 0 {
		p.Pruning = append(p.Pruning, ct.ID)
	}
	if op.Kind == cluster.OpSnapshot {
		leaveRun(&p, ct.ID, op.Ended)
	}
	put(s, &s.snapshotSchedules, p.Name, &p)
}
