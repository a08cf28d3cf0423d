package metrics

import (
	"cmp"
)

func (cs containerScrape) backup() {
	b := cs.c.Backup
	if !b.Time.IsZero() {
		cs.value("container_backup_timestamp_seconds", "When the last successful backup began.", float64(b.Time.Unix()))
	}
	if !cmp.Or(b.Time, b.Failed).IsZero() {
		cs.value("container_backup_failed", "Whether the last attempt to back up the container failed.", oneIf(b.Error != ""))
	}
}

func (s *scrape) backupSchedules() {
	if !s.leads {
		return
	}
	for _, p := range s.state.Backups().Schedules() {
		value := func(name, help string, value float64) {
			s.emit(metric{name, "schedule target", help + "; only the leader reports it."}, value, p.Name, p.Target)
		}
		value("backup_schedule_failed", "Whether the last run of the schedule, or its pruning, failed", oneIf(p.Status.Error != ""))
		value("backup_schedule_overdue", "Whether no run of the schedule has succeeded for two intervals", oneIf(p.Status.Overdue))
		if !p.Status.Succeeded.IsZero() {
			value("backup_schedule_success_timestamp_seconds", "When the last successful run of the schedule ended", float64(p.Status.Succeeded.Unix()))
		}
	}
}
