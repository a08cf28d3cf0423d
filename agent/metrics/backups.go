package metrics

import "time"

// timestamp returns Unix seconds, or 0 for never. A rule on the age of a backup then also finds those that are missing.
func timestamp(t time.Time) float64 { return float64(max(t.Unix(), 0)) }

func (cs containerScrape) backup() {
	b := cs.c.Backup
	cs.value("container_backup_timestamp_seconds", "When the last successful backup began; 0 if there is none.",
		timestamp(b.Time))
	cs.value("container_backup_failed", "Whether the last attempt to back up the container failed.",
		oneIf(b.Error != ""))
}

func (s *scrape) backupSchedules() {
	if !s.leads {
		return
	}
	for _, p := range s.state.Backups().Schedules() {
		value := func(name, help string, value float64) {
			s.emit(metric{name, "schedule target", help + "; only the leader reports it."}, value, p.Name, p.Target)
		}
		value("backup_schedule_failed", "Whether the last run of the schedule, or its pruning, failed",
			oneIf(p.Status.Error != ""))
		value("backup_schedule_overdue", "Whether no run of the schedule has succeeded for two intervals",
			oneIf(p.Status.Overdue))
		value("backup_schedule_success_timestamp_seconds", "When the last successful run of the schedule ended, or 0",
			timestamp(p.Status.Succeeded))
	}
}

func (s *scrape) snapshotSchedules() {
	if !s.leads {
		return
	}
	for _, p := range s.state.SnapshotSchedules() {
		s.emit(metric{
			"snapshot_schedule_failed", "schedule",
			"Whether the last run of the schedule, or its pruning, failed; only the leader reports it.",
		}, oneIf(p.Status.Error != ""), p.Name)
	}
}
