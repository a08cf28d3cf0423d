package view

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/cluster"
)

// Schedules lists schedules. Idle reports whether one selects no container.
func Schedules(list []api.Schedule, idle func(api.Schedule) bool) View {
	v := View{
		Header:      []string{"NAME", "CONTAINERS", "EVERY", "KEEP", "NEXT", "STATUS", "LAST SUCCESS"},
		WideColumns: 1, Optional: []string{"NEXT", "KEEP", "CONTAINERS"}, CutLast: true,
	}
	for _, s := range list {
		selected := s.Labels
		if s.Project != "" {
			selected = append([]string{"project " + s.Project}, selected...)
		}
		v.Names = append(v.Names, s.Name)
		v.Rows = append(v.Rows, []string{
			s.Name, cmp.Or(strings.Join(selected, ", "), "all"), interval(s), retention(s.Keep), Time(s.Next),
			scheduleStatus(s, idle(s)), Time(s.Succeeded),
		})
	}
	return v
}

// BackupSchedules is Schedules with a column for the target.
func BackupSchedules(list []api.BackupSchedule, idle func(api.Schedule) bool) View {
	var common []api.Schedule
	for _, s := range list {
		common = append(common, s.Schedule)
	}
	v := Schedules(common, idle)
	v.Header = slices.Insert(v.Header, 1, "TARGET")
	v.Optional = slices.Insert(v.Optional, 1, "TARGET")
	for i, s := range list {
		v.Rows[i] = slices.Insert(v.Rows[i], 1, s.Target)
	}
	return v
}

func interval(s api.Schedule) string {
	const day = 24 * time.Hour
	every := time.Duration(s.EveryMS) * time.Millisecond
	text := strings.NewReplacer("h0m0s", "h", "m0s", "m").Replace(every.String())
	if every%day == 0 {
		text = fmt.Sprintf("%dd", every/day)
	}
	if s.At != "" {
		text += " at " + s.At
	}
	return text
}

func retention(k cluster.Retention) string {
	var parts []string
	for i, n := range []int{k.Last, k.Hourly, k.Daily, k.Weekly, k.Monthly, k.Yearly} {
		if n > 0 {
			parts = append(parts, fmt.Sprintf("%d %s", n,
				[]string{"last", "hourly", "daily", "weekly", "monthly", "yearly"}[i]))
		}
	}
	return cmp.Or(strings.Join(parts, ", "), "all")
}

func scheduleStatus(s api.Schedule, idle bool) string {
	switch {
	case s.Overdue:
		return strings.TrimSuffix("OVERDUE: "+s.Error, ": ")
	case s.Error != "":
		return "FAILED: " + s.Error
	case idle:
		return "no container matches"
	case !s.Succeeded.IsZero():
		return "ok"
	case !s.Started.IsZero():
		return "running"
	}
	return "not run yet"
}
