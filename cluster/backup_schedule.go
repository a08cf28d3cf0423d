package cluster

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"
)

// BackupSchedule backs up the cluster's state and the selected containers at intervals. It selects them anew for each
// run, on whichever host they are.
type BackupSchedule struct {
	Name     string         `json:"name"`
	Target   string         `json:"target"`
	Selector BackupSelector `json:"selector,omitzero"`
	EveryMS  int64          `json:"every_ms"`
	At       string         `json:"at,omitempty"` // HH:MM in UTC that the runs are aligned to; empty: the first starts at once
	Keep     Retention      `json:"keep,omitzero"`
	Created  time.Time      `json:"created"`
	Status   ScheduleStatus `json:"status,omitzero"`
}

// ScheduleStatus holds the last results of a schedule.
type ScheduleStatus struct {
	Started   time.Time `json:"started,omitzero"`    // of the last run
	Operation string    `json:"operation,omitempty"` // the last run
	Succeeded time.Time `json:"succeeded,omitzero"`  // the end of the last run in which every backup succeeded
	Error     string    `json:"error,omitempty"`     // why the last run or its pruning failed
	Overdue   bool      `json:"overdue,omitempty"`   // see BackupSchedule.Deadline
	PruneDue  bool      `json:"prune_due,omitempty"` // a run has ended, and the retention is not applied yet
}

// Every returns the interval between runs.
func (p *BackupSchedule) Every() time.Duration { return time.Duration(p.EveryMS) * time.Millisecond }

// Next returns when the next run is due. Runs that were missed count as one.
func (p *BackupSchedule) Next() time.Time {
	first := p.Created
	if at, err := time.Parse("15:04", p.At); err == nil {
		first = p.Created.Truncate(24 * time.Hour).Add(time.Duration(at.Hour())*time.Hour + time.Duration(at.Minute())*time.Minute)
		step := min(p.Every(), 24*time.Hour)
		if first = first.Add(p.Created.Sub(first) / step * step); first.Before(p.Created) {
			first = first.Add(step)
		}
	}
	if p.Status.Started.Before(first) {
		return first
	}
	return first.Add((p.Status.Started.Sub(first)/p.Every() + 1) * p.Every())
}

// Deadline returns when the schedule becomes overdue: two intervals after its last successful run, or after its creation.
func (p *BackupSchedule) Deadline() time.Time {
	return cmp.Or(p.Status.Succeeded, p.Created).Add(2 * p.Every())
}

func (p *BackupSchedule) check() error {
	const year = 366 * 24 * time.Hour
	k := p.Keep
	if _, err := time.Parse("15:04", p.At); err != nil && p.At != "" {
		return Refuse(ErrInvalid, "invalid time of day %q; use HH:MM in UTC, such as 02:30", p.At)
	}
	switch {
	case p.EveryMS < time.Second.Milliseconds() || p.EveryMS > year.Milliseconds():
		return Refuse(ErrInvalid, "the interval of a schedule must be from one second to one year")
	case min(k.Last, k.Hourly, k.Daily, k.Weekly, k.Monthly, k.Yearly) < 0:
		return Refuse(ErrInvalid, "the number of backups to keep cannot be negative")
	case slices.ContainsFunc(p.Selector.Labels, func(l string) bool { return l == "" || strings.HasPrefix(l, "=") }):
		return Refuse(ErrInvalid, "a selector needs the key of a label, as in KEY or KEY=VALUE")
	}
	return CheckName("schedule", p.Name)
}

// Retention says which backups a schedule keeps of each container: the last ones, and the newest in each of the last
// hours, days, weeks, months and years (in UTC) that have one. The zero value keeps all.
type Retention struct {
	Last    int `json:"last,omitempty"`
	Hourly  int `json:"hourly,omitempty"`
	Daily   int `json:"daily,omitempty"`
	Weekly  int `json:"weekly,omitempty"`
	Monthly int `json:"monthly,omitempty"`
	Yearly  int `json:"yearly,omitempty"`
}

// Expired returns the IDs of the backups that the schedule made in a cluster and no longer keeps. Backups of the same
// project, name and origin form one series. So a restore in place continues it, and a new container does not.
func (p *BackupSchedule) Expired(cluster string, all []Backup) (ids []string) {
	if p.Keep == (Retention{}) {
		return nil
	}
	type counter struct {
		kept   int
		period string
	}
	type key struct {
		name    string
		project int64
		origin  Origin
	}
	series := map[key]*[6]counter{}
	limits := [6]int{p.Keep.Last, p.Keep.Hourly, p.Keep.Daily, p.Keep.Weekly, p.Keep.Monthly, p.Keep.Yearly}
	for _, b := range slices.SortedFunc(slices.Values(all), func(a, b Backup) int { return b.Time.Compare(a.Time) }) {
		if b.Schedule != p.Name || b.Cluster != cluster {
			continue
		}
		k := key{b.Key(), b.ProjectCreated.UnixNano(), b.Lineage()}
		if series[k] == nil {
			series[k] = &[6]counter{}
		}
		t, keep := b.Time.UTC(), false
		year, week := t.ISOWeek()
		for i, period := range [6]string{b.ID, t.Format("2006010215"), t.Format("20060102"), fmt.Sprint(year, week), t.Format("200601"), t.Format("2006")} {
			if c := &series[k][i]; c.kept < limits[i] && c.period != period {
				c.kept, c.period, keep = c.kept+1, period, true
			}
		}
		if !keep {
			ids = append(ids, b.ID)
		}
	}
	return ids
}

// Schedule returns the named schedule, or nil.
func (b Backups) Schedule(name string) *BackupSchedule { return b.s.backupSchedules[name] }

// Schedules returns all schedules, sorted by name.
func (b Backups) Schedules() []*BackupSchedule {
	return slices.SortedFunc(maps.Values(b.s.backupSchedules), func(a, b *BackupSchedule) int { return cmp.Compare(a.Name, b.Name) })
}

// changeSchedule changes the status of a schedule, if it exists.
func (b Backups) changeSchedule(name string, change func(*ScheduleStatus)) {
	if old := b.Schedule(name); old != nil {
		p := *old
		change(&p.Status)
		put(b.s, &b.s.backupSchedules, name, &p)
	}
}

// AddBackupSchedule creates a schedule and returns the *BackupSchedule. An empty target selects the only one.
type AddBackupSchedule struct {
	Schedule BackupSchedule `json:"schedule"`
}

func (c AddBackupSchedule) apply(s *State) (any, error) {
	p := c.Schedule
	if err := p.check(); err != nil {
		return nil, err
	}
	t, err := s.Backups().ChooseTarget(p.Target)
	switch {
	case err != nil:
		return nil, err
	case s.backupSchedules[p.Name] != nil:
		return nil, Refuse(ErrConflict, "schedule %q already exists; choose another name, or remove it first", p.Name)
	case s.Project(p.Selector.Project) == nil:
		return nil, ErrNoProject(p.Selector.Project)
	}
	p.Target, p.Status = t.Name, ScheduleStatus{}
	put(s, &s.backupSchedules, p.Name, &p)
	return &p, nil
}

// DropBackupSchedule removes a schedule. Its backups stay, and a run that has started continues.
type DropBackupSchedule struct {
	Name string `json:"name"`
}

func (c DropBackupSchedule) apply(s *State) (any, error) {
	if s.backupSchedules[c.Name] == nil {
		return nil, Refuse(ErrNotFound, "schedule %q not found; 'vzcluster backup schedule ls' shows the schedules", c.Name)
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
	s.Backups().changeSchedule(p.Name, func(st *ScheduleStatus) { st.Overdue = true })
	s.reported = append(s.reported, TimelineEvent{
		Type: TypeBackupOverdue, Project: p.Selector.Project, Detail: p.Status.Error,
		Message: fmt.Sprintf("schedule %s is overdue: no run has succeeded since %s", p.Name, cmp.Or(p.Status.Succeeded, p.Created).Format(time.RFC3339)),
	})
	return nil, nil
}
