package api

import (
	"time"

	"github.com/vzcluster/vzcluster/cluster"
)

// Schedule describes a schedule and its last results.
type Schedule struct {
	Name    string            `json:"name"`
	Project string            `json:"project,omitempty"` // empty: all projects
	Labels  []string          `json:"labels,omitempty"`
	EveryMS int64             `json:"every_ms"`
	At      string            `json:"at,omitempty"`
	Keep    cluster.Retention `json:"keep,omitzero"`
	Created time.Time         `json:"created"`

	Next      time.Time `json:"next"`               // when the next run is due
	Started   time.Time `json:"started,omitzero"`   // of the last run
	Succeeded time.Time `json:"succeeded,omitzero"` // the end of the last run without a failure
	Error     string    `json:"error,omitempty"`    // why the last run or its pruning failed
	Overdue   bool      `json:"overdue,omitempty"`  // no run has succeeded for two intervals
}

func newSchedule(p *cluster.Schedule) Schedule {
	st := p.Status
	return Schedule{
		Name: p.Name, Project: p.Selector.Project, Labels: p.Selector.Labels, EveryMS: p.EveryMS, At: p.At,
		Keep: p.Keep, Created: p.Created, Next: p.Next(), Started: st.Started, Succeeded: st.Succeeded, Error: st.Error,
		Overdue: st.Overdue,
	}
}

// NewSnapshotSchedule converts a stored schedule.
func NewSnapshotSchedule(p *cluster.SnapshotSchedule) Schedule {
	s := newSchedule(&p.Schedule)
	s.Overdue = time.Now().After(p.Deadline())
	return s
}

// ScheduleRequest creates a schedule. Each run covers the containers that match then.
type ScheduleRequest struct {
	Name    string   `json:"name"`
	Project string   `json:"project,omitempty"`  // empty: the selected project, or else all projects
	Labels  []string `json:"labels,omitempty"`   // KEY or KEY=VALUE; all must match
	EveryMS int64    `json:"every_ms,omitempty"` // 0: one day
	// HH:MM in UTC that the runs are aligned to; empty: the first starts at once
	At   string            `json:"at,omitempty"`
	Keep cluster.Retention `json:"keep,omitzero"` // zero: keep all
}
