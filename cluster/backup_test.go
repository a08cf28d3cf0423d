package cluster

import (
	"slices"
	"strings"
	"testing"
	"time"
)

func TestNextRun(t *testing.T) {
	const day = 24 * time.Hour
	for _, c := range []struct {
		every             time.Duration
		at, started, want string // it was created on January 2 at 03:04:05
	}{
		{day, "", "", "01-02 03:04"},
		{day, "", "01-02 03:05", "01-03 03:04"},
		{day, "02:30", "", "01-03 02:30"},
		{day, "04:00", "", "01-02 04:00"},
		{day, "02:30", "01-09 11:00", "01-10 02:30"},
		{time.Hour, "00:15", "", "01-02 03:15"},
		{6 * time.Hour, "23:00", "", "01-02 05:00"},
		{7 * day, "02:30", "01-03 02:30", "01-10 02:30"},
	} {
		p := Schedule{EveryMS: c.every.Milliseconds(), At: c.at, Created: at(0)}
		p.Status.Started, _ = time.Parse("2006-01-02 15:04", "2026-"+c.started)
		if got := p.Next().Format("01-02 15:04"); got != c.want {
			t.Errorf("%+v: got %s", c, got)
		}
	}
}

func TestRetention(t *testing.T) {
	var all []Backup
	for hours := 0; hours < 400*24; hours += 12 {
		when := at(0).Add(-time.Duration(hours) * time.Hour)
		all = append(all, Backup{
			ID: when.Format("2006-01-02T15"), Time: when, Name: "web", Cluster: "c1", Schedule: "s",
		})
	}
	all = append(all, Backup{ID: "manual", Name: "web", Cluster: "c1"},
		Backup{ID: "foreign", Name: "web", Cluster: "c2", Schedule: "s"},
		Backup{ID: "db", Name: "db", Cluster: "c1", Schedule: "s"})
	for keep, want := range map[Retention]string{
		{Last: 2}:               "2026-01-02T03 2026-01-01T15",
		{Hourly: 3}:             "2026-01-02T03 2026-01-01T15 2026-01-01T03",
		{Daily: 3}:              "2026-01-02T03 2026-01-01T15 2025-12-31T15",
		{Weekly: 2, Monthly: 3}: "2026-01-02T03 2025-12-31T15 2025-12-28T15 2025-11-30T15",
		{Yearly: 9}:             "2026-01-02T03 2025-12-31T15 2024-12-31T15",
	} {
		expired := (&BackupSchedule{Schedule: Schedule{Name: "s", Keep: keep}}).Expired("c1", all)
		var kept []string
		for _, b := range all {
			if !slices.Contains(expired, b.ID) {
				kept = append(kept, b.ID)
			}
		}
		if got := strings.Join(kept, " "); got != want+" manual foreign db" {
			t.Errorf("%+v keeps %s", keep, got)
		}
	}
	if expired := (&BackupSchedule{Schedule: Schedule{Name: "s"}}).Expired("c1", all); expired != nil {
		t.Errorf("without a retention, %d backups expire", len(expired))
	}
}

func TestTargetURLs(t *testing.T) {
	for url, valid := range map[string]bool{
		"/mnt/nas": true, "sftp:ann@nas:/backups": true, "sftp://ann@nas:2222//backups": true,
		"s3:https://s3.example.org/bucket": true,
		"nas":                              false, "/": false, "/a/../b": false, "rclone:nas": false, "s3:": false,
		"/a\nb": false,
		"s3:https://key:hunter2@s3.example.org/bucket": false, "sftp://ann:hunter2@nas/backups": false,
	} {
		err := (&BackupTarget{Name: "nas", URL: url, Secrets: BackupSecrets{Password: "p"}}).Check()
		if valid != (err == nil) || err != nil && strings.Contains(err.Error(), "hunter2") {
			t.Errorf("%q: %v", url, err)
		}
	}
}

func TestRetentionFollowsARename(t *testing.T) {
	all := []Backup{
		{ID: "old", Time: at(1), Name: "web", Container: 101, Schedule: "s"},
		{ID: "new", Time: at(2), Name: "www", Container: 101, Schedule: "s"},
		{ID: "other", Time: at(0), Name: "www", Container: 102, Schedule: "s"},
	}
	p := BackupSchedule{Schedule: Schedule{Name: "s", Keep: Retention{Last: 1}}}
	if got := p.Expired("", all); !slices.Equal(got, []string{"old"}) {
		t.Errorf("%q have expired", got)
	}
}

func TestRetentionSparesTheSeriesOfARemovedSchedule(t *testing.T) {
	all := []Backup{
		{ID: "db 1", Time: at(1), Name: "db", Container: 101, Schedule: "s"},
		{ID: "db 2", Time: at(2), Name: "db", Container: 101, Schedule: "s"},
		{ID: "web 1", Time: at(1), Name: "web", Container: 102, Schedule: "s"},
		{ID: "web 2", Time: at(4), Name: "web", Container: 102, Schedule: "s"},
	}
	p := BackupSchedule{Schedule: Schedule{Name: "s", Created: at(3), Keep: Retention{Last: 1}}}
	if got := p.Expired("", all); !slices.Equal(got, []string{"web 1"}) {
		t.Errorf("%q have expired", got)
	}
}
