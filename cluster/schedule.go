package cluster

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"
)

// Schedule holds what the schedules of backups and of snapshots have in common. A schedule selects its containers anew
// for each run, on whichever host they are.
type Schedule struct {
	Name     string   `json:"name"`
	Selector Selector `json:"selector,omitzero"`
	EveryMS  int64    `json:"every_ms"`
	// HH:MM in UTC that the runs are aligned to; empty: the first starts at once
	At      string         `json:"at,omitempty"`
	Keep    Retention      `json:"keep,omitzero"`
	Created time.Time      `json:"created"`
	Status  ScheduleStatus `json:"status,omitzero"`
}

// ScheduleStatus holds the last results of a schedule.
type ScheduleStatus struct {
	Started   time.Time `json:"started,omitzero"`    // of the last run
	Operation string    `json:"operation,omitempty"` // backups: the last run
	Succeeded time.Time `json:"succeeded,omitzero"`  // the end of the last run without a failure
	Error     string    `json:"error,omitempty"`     // why the last run or its pruning failed
	Overdue   bool      `json:"overdue,omitempty"`   // backups: Schedule.Deadline has passed
	PruneDue  bool      `json:"prune_due,omitempty"` // backups: the retention is not applied yet
}

// Every returns the interval between runs.
func (p *Schedule) Every() time.Duration { return time.Duration(p.EveryMS) * time.Millisecond }

// Next returns when the next run is due. Runs that were missed count as one.
func (p *Schedule) Next() time.Time {
	first := p.Created
	if at, err := time.Parse("15:04", p.At); err == nil {
		first = p.Created.Truncate(24 * time.Hour).Add(time.Duration(at.Hour())*time.Hour +
			time.Duration(at.Minute())*time.Minute)
		step := min(p.Every(), 24*time.Hour)
		first = first.Add(p.Created.Sub(first) / step * step)
		if first.Before(p.Created) {
			first = first.Add(step)
		}
	}
	if p.Status.Started.Before(first) {
		return first
	}
	return first.Add((p.Status.Started.Sub(first)/p.Every() + 1) * p.Every())
}

// Deadline returns when the schedule becomes overdue: two intervals after its last successful run, or after its
// creation.
func (p *Schedule) Deadline() time.Time {
	return cmp.Or(p.Status.Succeeded, p.Created).Add(2 * p.Every())
}

// Rewind corrects the times that a clock has set while it was ahead, and reports whether there were any. The next run
// is then due as after a missed one.
func (p *Schedule) Rewind(now time.Time) bool {
	changed := false
	rewind := func(t *time.Time, to time.Time) {
		if IsInFuture(*t, now) {
			*t = to
			changed = true
		}
	}
	rewind(&p.Created, now)
	rewind(&p.Status.Started, now.Add(-p.Every()))
	rewind(&p.Status.Succeeded, now)
	return changed
}

func (p *Schedule) Check() error {
	const year = 366 * 24 * time.Hour
	k := p.Keep
	if _, err := time.Parse("15:04", p.At); err != nil && p.At != "" {
		return Refuse(ErrInvalid, "invalid time of day %q; use HH:MM in UTC, such as 02:30", p.At)
	}
	switch {
	case p.EveryMS < time.Second.Milliseconds() || p.EveryMS > year.Milliseconds():
		return Refuse(ErrInvalid, "the interval of a schedule must be from one second to one year")
	case min(k.Last, k.Hourly, k.Daily, k.Weekly, k.Monthly, k.Yearly) < 0:
		return Refuse(ErrInvalid, "the number of backups or snapshots to keep cannot be negative")
	case slices.ContainsFunc(p.Selector.Labels, func(l string) bool { return l == "" || strings.HasPrefix(l, "=") }):
		return Refuse(ErrInvalid, "a selector needs the key of a label, as in KEY or KEY=VALUE")
	}
	return CheckName("schedule", p.Name)
}

// Selector selects containers. The zero value selects all.
type Selector struct {
	Project string   `json:"project,omitempty"` // spelled out, also for the default project; empty: all projects
	Labels  []string `json:"labels,omitempty"`  // KEY or KEY=VALUE; all must match
}

// Matches reports whether the selector covers a container.
func (sel Selector) Matches(c *Container) bool {
	for _, label := range sel.Labels {
		key, want, valued := strings.Cut(label, "=")
		got, ok := c.Labels[key]
		if !ok {
			return false
		}
		if valued && got != want {
			return false
		}
	}
	return sel.Project == "" || sel.Project == ProjectName(c.Project)
}

// Retention says which backups or snapshots a schedule keeps of each container: the last ones, and the newest in each
// of the last hours, days, weeks, months and years (in UTC) that have one. The zero value keeps all.
type Retention struct {
	Last    int `json:"last,omitempty"`
	Hourly  int `json:"hourly,omitempty"`
	Daily   int `json:"daily,omitempty"`
	Weekly  int `json:"weekly,omitempty"`
	Monthly int `json:"monthly,omitempty"`
	Yearly  int `json:"yearly,omitempty"`
}

// expired returns the entries of one series that are not kept. The series and the result are sorted newest first.
func expired[T any](k Retention, series []T, timeOf func(T) time.Time) (out []T) {
	if k == (Retention{}) {
		return nil
	}
	left := k.counts()
	last := [6]string{}
	for n, entry := range series {
		t := timeOf(entry).UTC()
		keep := false
		year, week := t.ISOWeek()
		for i, period := range [6]string{
			fmt.Sprint(n), t.Format("2006010215"), t.Format("20060102"), fmt.Sprint(year, week), t.Format("200601"),
			t.Format("2006"),
		} {
			if left[i] > 0 && last[i] != period {
				left[i] = left[i] - 1
				last[i] = period
				keep = true
			}
		}
		if !keep {
			out = append(out, entry)
		}
	}
	return out
}

func (k Retention) counts() [6]int {
	return [6]int{k.Last, k.Hourly, k.Daily, k.Weekly, k.Monthly, k.Yearly}
}

// BackupSchedule backs up the cluster's state and the selected containers at intervals.
type BackupSchedule struct {
	Schedule
	Target string `json:"target"`
}

// Expired returns the IDs of the backups that the schedule made in a cluster and no longer keeps. Backups of the same
// project, name and origin form one series. So a restore in place continues it, and a new container does not. A
// renamed container counts with the name in its newest backup. A series that ended before the schedule was created is
// that of a removed schedule with the same name, and stays.
func (p *BackupSchedule) Expired(cluster string, all []Backup) (ids []string) {
	type key struct {
		name    string
		project int64
		origin  Origin
	}
	series := map[key][]Backup{}
	newestName := map[key]string{} // by the project and the container itself
	for _, b := range slices.SortedFunc(slices.Values(all), func(a, b Backup) int { return b.Time.Compare(a.Time) }) {
		if b.Schedule == p.Name && b.Cluster == cluster {
			container := key{b.Project, b.ProjectCreated.UnixNano(), Origin{b.Container, b.Created.UnixNano()}}
			if newestName[container] == "" || b.Container == 0 {
				newestName[container] = b.Key()
			}
			k := key{newestName[container], b.ProjectCreated.UnixNano(), b.Lineage()}
			series[k] = append(series[k], b)
		}
	}
	for _, backups := range series {
		if newest := backups[0]; newest.Time.Before(p.Created) {
			continue
		}
		for _, b := range expired(p.Keep, backups, func(b Backup) time.Time { return b.Time }) {
			ids = append(ids, b.ID)
		}
	}
	slices.Sort(ids)
	return ids
}

// SnapshotSchedule takes snapshots of the selected containers at intervals.
type SnapshotSchedule struct {
	Schedule
	Waiting  []int `json:"waiting,omitempty"`  // CTIDs of the containers that the current run has yet to snapshot
	Pruning  []int `json:"pruning,omitempty"`  // CTIDs of the containers that have expired snapshots to delete
	Failures int   `json:"failures,omitempty"` // since the last run began
}

// SnapshotTime is the layout of the UTC time in the names that the cluster gives to snapshots.
const SnapshotTime = "20060102-150405"

// SnapshotName returns the name of the snapshot that the schedule begins at a time.
func (p *SnapshotSchedule) SnapshotName(at time.Time) string {
	return p.Name + "-" + at.UTC().Format(SnapshotTime)
}

// Check also refuses a schedule whose snapshots a container could not have.
func (p *SnapshotSchedule) Check() error {
	kept := 0
	for _, n := range p.Keep.counts() {
		kept += min(n, MaxSnapshots)
	}
	switch err := p.Schedule.Check(); {
	case err != nil:
		return err
	case len(p.SnapshotName(p.Created)) > MaxName:
		return Refuse(ErrInvalid,
			"the name of a snapshot schedule can have at most %d characters; choose a shorter one",
			MaxName-len("-"+SnapshotTime))
	case kept >= MaxSnapshots:
		return Refuse(ErrInvalid, "the numbers of snapshots to keep can add up to at most %d, "+
			"because a container can have only %d snapshots; keep fewer", MaxSnapshots-1, MaxSnapshots)
	}
	return nil
}

// Expired returns the snapshots of a container that the schedule took and no longer keeps, newest first. It relies on
// their order and not on their times, so the newest one is kept even if the clock of its host was wrong.
func (p *SnapshotSchedule) Expired(c *Container) []Snapshot {
	own := slices.DeleteFunc(slices.Clone(c.Snapshots), func(s Snapshot) bool { return s.Schedule != p.Name })
	slices.Reverse(own)
	return expired(p.Keep, own, func(s Snapshot) time.Time { return s.Created })
}
