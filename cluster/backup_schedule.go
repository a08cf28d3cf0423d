package cluster

import (
	"cmp"
	"fmt"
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
	// HH:MM in UTC that the runs are aligned to; empty: the first starts at once
	At      string         `json:"at,omitempty"`
	Keep    Retention      `json:"keep,omitzero"`
	Created time.Time      `json:"created"`
	Status  ScheduleStatus `json:"status,omitzero"`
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
		first = p.Created.Truncate(24 * time.Hour).Add(time.Duration(at.Hour())*time.Hour +
			time.Duration(at.Minute())*time.Minute)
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

// Deadline returns when the schedule becomes overdue: two intervals after its last successful run, or after its
// creation.
func (p *BackupSchedule) Deadline() time.Time {
	return cmp.Or(p.Status.Succeeded, p.Created).Add(2 * p.Every())
}

func (p *BackupSchedule) Check() error {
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
		for i, period := range [6]string{
			b.ID, t.Format("2006010215"), t.Format("20060102"), fmt.Sprint(year, week), t.Format("200601"),
			t.Format("2006"),
		} {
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
