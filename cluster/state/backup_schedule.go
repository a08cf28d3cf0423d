package state

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/vzcluster/vzcluster/cluster"
)

// Schedule returns the named schedule, or nil.
func (b Backups) Schedule(name string) *cluster.BackupSchedule { return b.s.backupSchedules[name] }

// Schedules returns all schedules, sorted by name.
func (b Backups) Schedules() []*cluster.BackupSchedule {
	return slices.SortedFunc(maps.Values(b.s.backupSchedules),
		func(a, b *cluster.BackupSchedule) int { return cmp.Compare(a.Name, b.Name) })
}

// changeSchedule changes the status of a schedule, if it exists.
func (b Backups) changeSchedule(name string, change func(*cluster.ScheduleStatus)) {
	if old := b.Schedule(name); old != nil {
		p := *old
		change(&p.Status)
		put(b.s, &b.s.backupSchedules, name, &p)
	}
}

// AddBackupSchedule creates a schedule and returns the *BackupSchedule. An empty target selects the only one.
type AddBackupSchedule struct {
	Schedule cluster.BackupSchedule `json:"schedule"`
}

func (c AddBackupSchedule) apply(s *State) (any, error) {
	p := c.Schedule
	if err := p.Check(); err != nil {
		return nil, err
	}
	t, err := s.Backups().ChooseTarget(p.Target)
	if err != nil {
		return nil, err
	}
	if err := s.checkNewSchedule(&p.Schedule, s.backupSchedules[p.Name] != nil); err != nil {
		return nil, err
	}
	p.Target = t.Name
	p.Status = cluster.ScheduleStatus{}
	put(s, &s.backupSchedules, p.Name, &p)
	return &p, nil
}

// DropBackupSchedule removes a schedule. Its backups stay, and a run that has started continues.
type DropBackupSchedule struct {
	Name string `json:"name"`
}

func (c DropBackupSchedule) apply(s *State) (any, error) {
	if s.backupSchedules[c.Name] == nil {
		return nil, cluster.Refuse(cluster.ErrNotFound,
			"schedule %q not found; 'vzcluster backup schedule ls' shows the schedules", c.Name)
	}
	drop(s, &s.backupSchedules, c.Name)
	return nil, nil
}

// ReportOverdue marks a schedule as overdue and records an event, if its deadline has passed. It is idempotent.
type ReportOverdue struct {
	Name string    `json:"name"`
	At   time.Time `json:"at"`
}

func (c ReportOverdue) apply(s *State) (any, error) {
	p := s.backupSchedules[c.Name]
	if p == nil || p.Status.Overdue || !c.At.After(p.Deadline()) {
		return nil, nil
	}
	s.Backups().changeSchedule(p.Name, func(st *cluster.ScheduleStatus) { st.Overdue = true })
	s.reported = append(s.reported, cluster.TimelineEvent{
		Type: cluster.TypeBackupOverdue, Project: p.Selector.Project, Detail: p.Status.Error,
		Message: fmt.Sprintf("schedule %s is overdue: no run has succeeded since %s", p.Name,
			cmp.Or(p.Status.Succeeded, p.Created).Format(time.RFC3339)),
	})
	return nil, nil
}
